"""Files for a host's /etc that shorten its boot if its user-data is a shell script.

They are not in the image, because hosts with a cloud-config need all modules of cloud-init.
"""

from __future__ import annotations

CLOUD_INIT = """\
datasource: {NoCloud: {fs_label: null}}  # the seed is on no disk, so blkid need not search for one
cloud_init_modules: [users_groups, ssh]
cloud_config_modules: []
cloud_final_modules: [scripts_per_once, scripts_per_boot, scripts_per_instance, scripts_user, final_message]
"""
# Systemd runs all generators at the boot and at each reload. These only read the kernel's command line or hardware.
GENERATORS = ("debug", "getty", "gpt-auto", "hibernate-resume", "run", "ssh", "system-update", "tpm2")
# The image has its users, init.py creates /dev, and the journal stays in memory.
SERVICES = ("sysusers", "tmpfiles-setup-dev", "tmpfiles-setup-dev-early", "journal-flush")

FILES = {
    "cloud/cloud.cfg.d/91-script.cfg": CLOUD_INIT,
    # For Debian 12 and for later releases. cloud-init would start Perl to write this.
    **dict.fromkeys(("default/locale", "locale.conf"), "LANG=C.UTF-8\n"),
    **{f"systemd/system-generators/systemd-{name}-generator": "" for name in GENERATORS},  # an empty file masks
    **{f"systemd/system/systemd-{name}.service": "" for name in SERVICES},
}
