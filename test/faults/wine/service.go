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
	// Keep another program running, because wine ends its services when none is left.
	other := exec.CommandContext(t.ctx, t.wine, "cmd", "/c", "pause")
	other.Dir, other.Env = t.dir, t.env()
	enter, err := other.StdinPipe()
	if err == nil {
		err = other.Start()
	}
	if err != nil {
		return fmt.Errorf("cmd: %w", err)
	}
	end := func() {
		enter.Close()
		_ = other.Wait() // ignore how this helper program ends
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
