# log note_error die refuse put ensure_folder report_progress take_lock detect_system is_prepared mark_prepared
# begin_step note_step read_failure pass_step fail_step announce end_run save_script leave_to_systemd read_instance
# forget_other_machine record_instance is_refused limit_download download_from_apt update_apt run_offline_apt
# run_apt_install download_from_dnf run_dnf_install add_from_apt add_from_dnf is_installed add_packages
# add_system_packages place_hooks drop_old_hooks add_agent place_settings has_agent checksum_of add_units
# place_agent_units reload_systemd enable_units is_enabled start_unit complete_installation ensure_engine add_engine
# remember_engine config_of_engine run_boot_unit bring_up_engine start_engine main carried_hash carried_agent (call)

# Install the engine, unless there is one.
ensure_engine() {
  [ -n "$started_with" ] || complete_installation
  command -v dockerd >/dev/null || add_engine
  command -v dockerd >/dev/null || die "no dockerd after the installation: this system's packages have no Docker engine"
  command -v docker >/dev/null || ! is_installed docker.io || add_engine
}

# Hash of the settings: ba216deb5bbba56a349dcaef69d8d3dd53153ede18695782865f9570e71aaab6
main "$@"
