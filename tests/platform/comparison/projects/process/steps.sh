# shellcheck shell=bash
up
inside defaults collect defaults 'by name' 'by number' 'with a group' 'of the image' variables hardened limited init
see 'exec user and directory' inside named identity
see 'exec capabilities' inside hardened field CapEff
see 'exec variables' inside variables printenv_of BOTH
