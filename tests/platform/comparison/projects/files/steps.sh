# shellcheck shell=bash
up
inside image collect image mounts user borrower
