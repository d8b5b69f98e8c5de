package accounts

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"regexp"
	"sync"
	"syscall"
	"testing"

	"petiole/test/faults/rig"
)

var natsProgram = sync.OnceValues(func() (string, error) { return rig.Peer(context.Background(), "nats-server") })

func natsCommand(t *testing.T, args ...string) *exec.Cmd {
	t.Helper()
	program, err := natsProgram()
	if err != nil {
		t.Fatal(err)
	}
	return exec.Command(program, args...)
}

// checkWithNATS returns why nats-server refuses a configuration file, or nil.
func checkWithNATS(t *testing.T, file string) error {
	t.Helper()
	if out, err := natsCommand(t, "-t", "-c", file).CombinedOutput(); err != nil {
		return fmt.Errorf("%w: %s", err, out)
	}
	return nil
}

// natsServer is a running nats-server. It ends with the test at the latest.
type natsServer struct {
	*rig.Process
	file, url, id string
}

var idAndAddress = regexp.MustCompile(`(?s)ID: +(\w+).*client connections on (\S+)`)

func runNATS(t *testing.T, file string) *natsServer {
	t.Helper()
	p, err := rig.StartCmd("nats-server", file+".log", natsCommand(t, "-c", file))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(p.Kill)
	if err := p.AwaitLog("Server is ready", rig.StartTimeout); err != nil {
		t.Fatal(err)
	}
	found := idAndAddress.FindStringSubmatch(p.Log(1 << 20))
	if found == nil {
		t.Fatalf("nats-server has logged no ID and address:\n%s", p.Log(2000))
	}
	return &natsServer{Process: p, file: file, url: "nats://" + found[2], id: found[1]}
}

// reload replaces the server's file by another. It works only once.
func (s *natsServer) reload(t *testing.T, file string) {
	t.Helper()
	if err := os.Rename(file, s.file); err != nil {
		t.Fatal(err)
	}
	if err := s.Signal(syscall.SIGHUP); err != nil {
		t.Fatal(err)
	}
	if err := s.AwaitLog("Reloaded server configuration", rig.StartTimeout); err != nil {
		t.Fatal(err)
	}
}
