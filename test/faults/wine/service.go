//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"

	"github.com/nats-io/nats.go"
)

// service runs the edge under wine's service manager. The edge must serve clients, and stop when
// the service is removed.
func (t *test) service() error {
	do := func(what ...string) error {
		cmd := exec.CommandContext(t.ctx, t.wine, append([]string{t.exe, "service"}, what...)...)
		cmd.Dir, cmd.Env = t.dir, t.env()
		out, err := cmd.CombinedOutput()
		if err != nil {
			log, _ := os.ReadFile(filepath.Join(t.dir, "petiole-edge.log"))
			return fmt.Errorf("service %s: %w: %s; the service's log:\n%s", what[0], err, out, log)
		}
		fmt.Printf("wine: %s\n", strings.TrimSpace(string(out)))
		return nil
	}
	end, err := t.keepRunning()
	if err != nil {
		return fmt.Errorf("cmd: %w", err)
	}
	defer end()
	if err := do("install", "-c", "edge.conf"); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(t.ctx, startTimeout)
	defer cancel()
	up, down := make(chan struct{}, 1), make(chan struct{}, 1)
	nc, err := nats.Connect(t.url, nats.RetryOnFailedConnect(true), nats.MaxReconnects(-1),
		nats.ConnectHandler(func(*nats.Conn) { up <- struct{}{} }),
		nats.DisconnectErrHandler(func(*nats.Conn, error) {
			select {
			case down <- struct{}{}:
			default:
			}
		}))
	if err != nil {
		return err
	}
	defer nc.Close()
	select {
	case <-up:
	case <-ctx.Done():
		return fmt.Errorf("the service does not serve within %s", startTimeout)
	}
	if err := do("remove"); err != nil {
		return err
	}
	select {
	case <-down:
		end()
		return t.settle()
	case <-ctx.Done():
		return errors.New("the service is removed and still serves")
	}
}

// keepRunning runs an idle program until end is called, because wine ends its services when no program is left.
// It waits for that program's prompt. Otherwise the next command might start the services, which would keep its output open.
func (t *test) keepRunning() (end func(), _ error) {
	cmd := exec.CommandContext(t.ctx, t.wine, "cmd", "/c", "pause")
	cmd.Dir, cmd.Env = t.dir, t.env()
	enter, err1 := cmd.StdinPipe()
	prompt, err2 := cmd.StdoutPipe()
	if err := errors.Join(err1, err2); err != nil {
		return nil, err
	}
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	end = func() {
		enter.Close()
		_ = cmd.Wait() // ignore how this helper program ends
	}
	if _, err := prompt.Read(make([]byte, 1)); err != nil {
		end()
		return nil, err
	}
	return end, nil
}
