"""What the tests on virtual machines share."""

SLOWLY_S = 600.0
PORT = 8080
#: A page with the host's name.  At SIGTERM it stops listening, and finishes its answers.
SERVER = (
    "hostname >/var/www/index.html; trap 'kill $!; sleep 3; exit 0' TERM;"
    "httpd -f -p 80 -h /var/www & wait"
)
#: In emulation a start of swarmd, or of its command, can take longer than the unit allows.
_PATIENCE = b"[Service]\nWatchdogSec=10min\nTimeoutStopSec=3min\n"


def extend_timeouts(machine):
    if not machine.has_kvm:
        drop_in = "/etc/systemd/system/swarmd.service.d/emulated.conf"
        machine.run("install", "-D", "-m644", "/dev/stdin", drop_in, data=_PATIENCE)
