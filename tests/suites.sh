# shellcheck shell=bash
# The phases of `make test` and `make test-long`. They run one after another, so that they do not disturb each other.

declare -a PHASES=()
declare -A PHASE_SUITE=() PHASE_BUDGET=() PHASE_FILTER=() PHASE_OWN=()

# phase SUITE NAME SECONDS FILTER: NAME is a profile in `.config/nextest.toml`. SECONDS is its budget on two idle cores,
# which the summary shows. FILTER is a filterset of nextest. A test belongs to the first phase that selects it.
phase() {
  local earlier filter="default() & (${4//$'\n'/ })"
  for earlier in "${PHASES[@]}"; do filter+=" - (${PHASE_OWN[$earlier]})"; done
  PHASES+=("$2")
  # shellcheck disable=SC2034 # for tests/run
  PHASE_SUITE[$2]=$1 PHASE_BUDGET[$2]=$3 PHASE_FILTER[$2]=$filter PHASE_OWN[$2]=${4//$'\n'/ }
}

# All tests that need no daemon and no lab. One that takes more than a few seconds is excluded here.
phase short fast 210 '
(all() - package(scrap-tests) - binary(/^(datasets|net|runtime)$/) - (package(scrap-host-storage) & test(/^zfs::tests::/))
  | package(scrap-tests) & (kind(lib) | binary(scenarios))
  | binary(scripts) & test(/^(rustfmt|first_histories)$/))
- test(/::(any_commands_leave_a_state|hash_chain_stays_valid_when_old|fault_has_a_message_and_a_hint|resolution_equals_tha)/)
- test(/^consensus::tests::(search|recover|suite)::/)
- test(/^(probes::incomplete_requests_time_out|docker::import_pulls_an_image_by_its_digest)/)'

# The contracts of the backends, on real ZFS, LXC and nftables.
phase short backends 130 '
binary(datasets) - test(/^(random|zfs)::/) | binary(datasets) & test(/^zfs::streams::/)
| binary(runtime) & test(/^(containers|processes|jails|inside|isolation|app::contained_tests)::/)
| binary(net) & test(/^(allow_rules|isolation|moves)::/)'

phase short daemons 60 '
binary(compat) | binary(cluster) & (
  test(migrate::migration_loses_nothing) | test(fail_over::failover_loses_no_more_than_reported)
  | test(leader::apply_takes_effect_once) | test(lease::hanging_daemon_loses_its_grain)
  | test(shutdown::restart_of_a_daemon_waits_for_no_stream) | test(backups::file_and_grain_are_restored))'

phase short application 60 'binary(platform) & test(apps::application_keeps_its_data)'

# These depend on a lease of seconds, or count lost packets and outages. So nothing runs beside them that computes.
phase long quiet 180 '
binary(cluster) & test(/^(availability|battery|lease|restarts|two_nodes)::/)
| binary(net) & test(lifecycle::node_stays_reachable)'

# `default()` leaves out the tests that only `make test-all` runs.
phase long rest 1800 'all()'
