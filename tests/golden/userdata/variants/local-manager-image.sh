# log note_error die refuse put ensure_folder report_progress take_lock detect_system is_prepared mark_prepared
# begin_step note_step read_failure pass_step fail_step announce end_run save_script leave_to_systemd read_instance
# forget_other_machine record_instance is_refused limit_download download_from_apt update_apt run_offline_apt
# run_apt_install download_from_dnf run_dnf_install add_from_apt add_from_dnf is_installed add_packages
# add_system_packages place_hooks drop_old_hooks add_agent place_settings has_agent checksum_of add_units
# place_agent_units reload_systemd enable_units is_enabled start_unit ensure_engine add_engine remember_engine
# config_of_engine run_boot_unit bring_up_engine start_engine main carried_hash carried_agent (call)

place_settings() {
  put 0600 /etc/bootstrap/agent.json '{
 "availability": "pause",
 "cluster": "prod",
 "daemon": {
  "log-driver": "local"
 },
 "log_limits": {
  "max-file": "5",
  "max-size": "20m"
 },
 "metadata": {
  "kind": "local",
  "url": "http://169.254.169.254"
 },
 "pool": "managers",
 "role": "manager",
 "store": {
  "kind": "directory",
  "path": "/var/lib/bootstrap/store"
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

main() {
  take_lock
  begin_step system
  trap end_run EXIT
  forget_other_machine
  save_script
  report_progress
  remember_engine
  detect_system
  # apt would wait minutes for man-db's index. Its daily timer builds it instead.
  is_prepared || rm -f "$root/var/lib/man-db/auto-update"
  add_system_packages
  begin_step agent
  place_hooks
  add_agent
  add_units
  record_instance
  begin_step engine
  run_boot_unit
  ensure_engine
  note_step join
  bring_up_engine
  start_unit docker-swarm-join.service
  start_unit bootstrap-agent.service
  start_unit bootstrap-rotate.timer
  mark_prepared
}

# Hash of the settings: eb5f1d9fed6a297e5bc069047fb8a87270e353a6032dc57ee528b7edb52080a1
main "$@"
