//go:build linux

package guest

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"time"
)

// agent is a connection to qemu-guest-agent. It uses a serial port, and so needs no network.
type agent struct {
	conn    *os.File
	replies *json.Decoder
	turn    chan struct{} // full during a call
}

func newAgent(conn *os.File) *agent {
	return &agent{conn: conn, replies: json.NewDecoder(conn), turn: make(chan struct{}, 1)}
}

// call sends a request, and decodes the reply into result. During a boot it waits for the agent.
// An abandoned call keeps its turn until the reply comes or the connection ends.
func (a *agent) call(ctx context.Context, name string, arguments, result any) error {
	select {
	case a.turn <- struct{}{}:
	case <-ctx.Done():
		return ctx.Err()
	}
	var reply struct {
		Return json.RawMessage
		Error  *struct{ Desc string }
	}
	done := make(chan error, 1)
	go func() {
		defer func() { <-a.turn }()
		err := json.NewEncoder(a.conn).Encode(map[string]any{"execute": name, "arguments": arguments})
		if err == nil {
			err = a.replies.Decode(&reply)
		}
		done <- err
	}()
	select {
	case <-ctx.Done():
		return ctx.Err()
	case err := <-done:
		if err != nil {
			return fmt.Errorf("the guest is off: %w", err)
		}
	}
	if reply.Error != nil {
		return fmt.Errorf("%s: %s", name, reply.Error.Desc)
	}
	return json.Unmarshal(reply.Return, result)
}

// run runs a script, and returns its output.
func (a *agent) run(ctx context.Context, script string) (string, error) {
	var process struct {
		PID int `json:"pid"`
	}
	args := []string{"-ec", "export HOME=/root; exec 2>&1\n" + script}
	if err := a.call(ctx, "guest-exec", map[string]any{"path": "/bin/bash", "arg": args, "capture-output": true}, &process); err != nil {
		return "", err
	}
	// The agent reports an exit only when asked, and each question costs the guest time.
	for pause := 400 * time.Millisecond; ; pause = min(pause*5/4, 4*time.Second) {
		time.Sleep(pause)
		var status struct {
			Exited           bool
			ExitCode, Signal int
			Output           []byte `json:"out-data"`
		}
		switch err := a.call(ctx, "guest-exec-status", process, &status); {
		case err != nil:
			return "", err
		case status.Signal != 0:
			return string(status.Output), fmt.Errorf("signal %d", status.Signal)
		case status.ExitCode != 0:
			return string(status.Output), fmt.Errorf("exit status %d", status.ExitCode)
		case status.Exited:
			return string(status.Output), nil
		}
	}
}
