package main

import (
	"fmt"
	"os"
	"os/exec"
	"strings"
	"testing"
)

// configure changes a service's configuration, and keeps the file's owner.
func configure(t *testing.T, role, text string) {
	t.Helper()
	if err := os.WriteFile("/etc/petiole/"+role+".conf", []byte(text), 0); err != nil {
		t.Fatal(err)
	}
}

// reload runs the unit's ExecReload with that configuration.
func (s *service) reload(t *testing.T, role, text string, succeeds bool, says string) {
	t.Helper()
	configure(t, role, text)
	cmd := exec.CommandContext(t.Context(), "sh", "-c", command(t, "sed", "-n", "s/^ExecReload=//p", "/usr/lib/systemd/system/petiole-"+role+".service"))
	cmd.Env, cmd.SysProcAttr = []string{fmt.Sprint("MAINPID=", s.cmd.Process.Pid)}, s.cmd.SysProcAttr
	if out, err := cmd.CombinedOutput(); (err == nil) != succeeds || !strings.Contains(string(out), says) {
		t.Errorf("reload of the %s: %v, want %q in\n%s", role, err, says, out)
	}
}

func (s *service) checkReloads(t *testing.T, role string) {
	t.Helper()
	good := command(t, "cat", "/etc/petiole/"+role+".conf")
	s.reload(t, role, good+"max_paylod: 2MB\n", false, "max_paylod")
	s.reload(t, role, strings.Replace(good, `"127.0.0.1:422`, `"127.0.0.1:522`, 1), false, "restart")
	s.reload(t, role, strings.Replace(good, "/var/lib/petiole/", "/srv/", 1), false, "store_dir")
	s.reload(t, role, good, true, "configuration reloaded")
}

func reloadWithoutJetStream(t *testing.T) {
	t.Helper()
	defer configure(t, "edge", command(t, "cat", "/etc/petiole/edge.conf"))
	const plain = "listen: 127.0.0.1:4222\n"
	configure(t, "edge", plain)
	s := start(t, "edge")
	defer s.stop(t)
	s.reload(t, "edge", plain+"max_paylod: 2MB\n", false, "max_paylod")
	s.reload(t, "edge", plain, true, "gets a signal")
}
