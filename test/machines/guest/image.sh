# Completes the Debian in the directory $1. It runs as a hook of mmdebstrap, in the image's directory.
set -eu
root=$1

# The cloud kernel has NVMe and ext4 built in. So it needs no initrd, and is only unpacked.
apt() { APT_CONFIG=$MMDEBSTRAP_APT_CONFIG "$@"; }
apt apt-get download "$(apt apt-cache depends linux-image-cloud-amd64 | awk '/Depends/ {print $2; exit}')"
dpkg -x linux-image-*.deb kernel
cp kernel/boot/vmlinuz-* vmlinuz
cp -a kernel/lib/modules "$root/usr/lib/"
chroot "$root" depmod "$(ls kernel/lib/modules)"
rm -r kernel linux-image-*.deb

cd "$root"
rm etc/dpkg/dpkg.cfg.d/99mmdebstrap # in the guest, dpkg syncs as usual
echo guest >etc/hostname
echo '127.0.0.1 localhost guest' >etc/hosts
echo 'nameserver 127.0.0.1' >etc/resolv.conf
printf '[Match]\nName=eth0\n[Network]\nAddress=%s/24\nLinkLocalAddressing=no\nIPv6AcceptRA=no\n' "$GUEST_IP" >etc/systemd/network/eth0.network
chroot . systemctl enable systemd-networkd

# An emulated processor is slow, and has no time for housekeeping.
printf 'DefaultTimeoutStartSec=600\nDefaultDeviceTimeoutSec=600\n' >>etc/systemd/system.conf
chroot . systemctl mask apt-daily.timer apt-daily-upgrade.timer e2scrub_all.timer fstrim.timer dpkg-db-backup.timer \
	e2scrub_reap.service getty.target systemd-networkd-wait-online.service

chroot . sh -ec "$SETUP"
