# keeps_engine log die refuse put ensure_folder report_progress take_lock detect_system is_prepared mark_prepared
# save_script is_refused run_apt add_from_apt run_dnf is_installed add_packages add_system_packages place_hooks
# drop_old_hooks add_agent place_settings has_agent checksum_of add_units place_agent_units reload_systemd start_agent
# restart_agent enable_units is_enabled start_unit ensure_engine add_engine remember_engine config_of_engine
# run_boot_unit bring_up_engine start_engine main carried_hash carried_agent (call)

# Hash of the settings: 91cffeeda714235f0af6bc33f48780035f12c0c4efb324a027eff30f513bd08e
main "$@"
