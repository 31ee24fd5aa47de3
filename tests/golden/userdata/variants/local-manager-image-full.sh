# log note_error die refuse put ensure_folder report_progress take_lock detect_system is_prepared mark_prepared
# begin_step note_step read_failure pass_step fail_step announce end_run save_script leave_to_systemd read_instance
# forget_other_machine record_instance is_refused limit_download download_from_apt update_apt run_offline_apt
# run_apt_install download_from_dnf run_dnf_install add_from_apt add_from_dnf is_installed add_packages
# add_system_packages place_hooks drop_old_hooks run_pre_docker_hooks authorize_keys use_proxies apply_sysctls
# configure_clock add_agent place_settings has_agent checksum_of add_units place_agent_units reload_systemd enable_units
# is_enabled start_unit ensure_engine add_engine remember_engine config_of_engine run_boot_unit bring_up_engine
# start_engine main carried_hash carried_agent (call)

# Install the user's hooks. Those for pre-docker run here, once per content; the agent runs the others.
place_hooks() {
  put 0700 /etc/bootstrap/hooks/pre-docker/01-disk.sh '#!/bin/sh
echo '"'"'a disk'"'"' >&2
'
  drop_old_hooks pre-docker 01-disk.sh
  put 0700 /etc/bootstrap/hooks/pre-join/01-firewall.sh '#!/bin/sh
exit 0
'
  drop_old_hooks pre-join 01-firewall.sh
  put 0700 /etc/bootstrap/hooks/post-join/01-tell.sh '#!/bin/sh
echo "joined: $1"
'
  put 0700 /etc/bootstrap/hooks/post-join/02-more.sh '#!/bin/sh
'
  drop_old_hooks post-join 01-tell.sh 02-more.sh
  put 0700 /etc/bootstrap/hooks/pre-drain/01-bye.sh '#!/bin/sh
'
  drop_old_hooks pre-drain 01-bye.sh
}

# Set the proxies for this script, apt and the engine. The metadata service is always called directly.
use_proxies() {
  export http_proxy=http://proxy.example.com:3128
  export https_proxy=http://proxy.example.com:3128
  export no_proxy=localhost,127.0.0.1,::1,169.254.169.254,.example.com,10.0.0.0/8
  if [ "$tools" = apt ]; then
    put 0644 /etc/apt/apt.conf.d/90bootstrap-proxy 'Acquire::http::Proxy "http://proxy.example.com:3128";
Acquire::https::Proxy "http://proxy.example.com:3128";
'
  fi
  put 0644 /etc/systemd/system/docker.service.d/bootstrap-proxy.conf '[Service]
Environment="HTTP_PROXY=http://proxy.example.com:3128"
Environment="HTTPS_PROXY=http://proxy.example.com:3128"
Environment="NO_PROXY=localhost,127.0.0.1,::1,169.254.169.254,.example.com,10.0.0.0/8"
'
}

place_settings() {
  put 0600 /etc/bootstrap/agent.json '{
 "availability": "pause",
 "cluster": "prod",
 "daemon": {
  "log-driver": "local",
  "mtu": 1400,
  "registry-mirrors": [
   "https://m.example.com"
  ]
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
  "address_pool": "10.99.0.0/16",
  "autolock": true,
  "cert_expiry": 3600,
  "data_path_port": 4790,
  "subnet_size": 26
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
  use_proxies
  add_system_packages
  apply_sysctls
  configure_clock
  begin_step agent
  is_prepared || authorize_keys
  place_hooks
  add_agent
  add_units
  record_instance
  run_pre_docker_hooks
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

# Hash of the settings: 05c0a26a85656a4328d4ba1906fd41c714ebc3d3830979228a7fc4c50929de08
main "$@"
