# log note_error die refuse put ensure_folder report_progress take_lock detect_system is_prepared mark_prepared
# begin_step note_step read_failure pass_step fail_step announce end_run save_script leave_to_systemd read_instance
# forget_other_machine record_instance is_refused limit_download download_from_apt update_apt run_offline_apt
# run_apt_install download_from_dnf run_dnf_install add_from_apt add_from_dnf is_installed add_packages
# add_system_packages place_hooks drop_old_hooks add_agent take_from_bucket place_settings has_agent checksum_of
# restart_ssm_agent add_units place_agent_units reload_systemd enable_units is_enabled start_unit complete_installation
# ensure_engine add_engine remember_engine config_of_engine run_boot_unit bring_up_engine start_engine main carried_hash
# fetching_program (call)

place_settings() {
  put 0600 /etc/bootstrap/agent.json '{
 "availability": "active",
 "cluster": "prod",
 "daemon": {
  "log-driver": "local"
 },
 "log_limits": {
  "max-file": "5",
  "max-size": "20m"
 },
 "metadata": {
  "cluster": "prod",
  "kind": "aws",
  "region": "eu-west-1"
 },
 "pool": "web",
 "role": "worker",
 "store": {
  "cluster": "prod",
  "keys": {
   "manager": "alias/bootstrap-prod-manager",
   "worker": "alias/bootstrap-prod-worker"
  },
  "kind": "aws",
  "region": "eu-west-1"
 },
 "swarm": {
  "address_pool": "10.200.0.0/16",
  "autolock": false,
  "cert_expiry": 7776000,
  "data_path_port": 4789,
  "subnet_size": 24
 }
}
'
}

# Install the engine, unless there is one.
ensure_engine() {
  [ -n "$started_with" ] || complete_installation
  command -v dockerd >/dev/null || add_engine
  command -v dockerd >/dev/null || die "no dockerd after the installation: this system's packages have no Docker engine"
  command -v docker >/dev/null || ! is_installed docker.io || add_engine
}

# Hash of the settings: 3aa7f8a0f0fe124971e5625ca029e3ed292d7214e3687979c31c6779e15e87de
main "$@"
