#!/bin/sh
# The first program of a lab host that acts as an EC2 instance: it provides EC2's firmware data and then runs systemd.
# cloud-init looks for Amazon's name in DMI, but not in a container. systemd reads from /run that it runs in one.
set -eu
firmware=/run/firmware classes=/run/classes
mkdir -p "$firmware" /run/host
echo lab >/run/host/container-manager
id=ec2$(cut -c4- /proc/sys/kernel/random/boot_id)
echo "$id" >"$firmware/product_uuid"
echo "$id" >"$firmware/product_serial"
for name in sys_vendor board_vendor bios_vendor chassis_asset_tag; do echo 'Amazon EC2' >"$firmware/$name"; done
echo t3.small >"$firmware/product_name"
if [ -d /sys/class/dmi/id ]; then
	mount --bind "$firmware" /sys/class/dmi/id
else # a kernel without DMI: sysfs allows no new folder, so its parent is replaced
	mkdir "$classes"
	for class in /sys/class/*; do
		mkdir "$classes/${class##*/}"
		mount --bind "$class" "$classes/${class##*/}"
	done
	mkdir -p "$classes/dmi"
	mv "$firmware" "$classes/dmi/id"
	mount --rbind "$classes" /sys/class
fi
unset container
exec /usr/lib/systemd/systemd
