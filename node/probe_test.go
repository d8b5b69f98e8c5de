package node

import (
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"petiole/internal/config"
)

func TestProbeStart(t *testing.T) {
	var ports [2]int // the node's own, and another program's
	for i := range ports {
		ln, err := net.Listen("tcp", "127.0.0.1:0")
		if err != nil {
			t.Fatal(err)
		}
		defer ln.Close()
		ports[i] = ln.Addr().(*net.TCPAddr).Port
	}
	dir := t.TempDir()
	running := config.Config{Host: "127.0.0.1", Port: ports[0], PortsDir: dir, Log: config.Logging{File: filepath.Join(dir, "log")}}
	n := &Node{}
	n.conf.Store(&running)
	for want, edit := range map[string]func(*config.Config){
		"<nil>":          func(*config.Config) {},
		"log_file":       func(c *config.Config) { c.Log.File = dir },
		"ports_file_dir": func(c *config.Config) { c.PortsDir = filepath.Join(dir, "gone") },
		"cannot listen":  func(c *config.Config) { c.HTTP.Port = ports[1] },
	} {
		next := running
		edit(&next)
		if err := n.ProbeStart(&next); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("got %v, want %s", err, want)
		}
	}
	if files, _ := os.ReadDir(dir); len(files) != 1 {
		t.Errorf("left: %v", files)
	}
}

func TestIsCrash(t *testing.T) {
	for err, want := range map[error]bool{
		nil: false, Exit(ExitStorage, syscall.EIO): true, Exit(ExitStorage, syscall.ENOSPC): false,
		Exit(ExitRestart, errors.New("upgrade")): false, listenError("127.0.0.1:1", "-p", syscall.EADDRINUSE): false,
	} {
		if IsCrash(err) != want {
			t.Errorf("%v: %v", err, !want)
		}
	}
}
