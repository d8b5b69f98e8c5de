//go:build linux

package main

import (
	"bufio"
	"bytes"
	"context"
	"encoding/hex"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"sync/atomic"
	"syscall"
	"time"

	"petiole/test/faults/rig"
)

// flow sends numbers from mosquitto_pub to a persistent mosquitto_sub.
type flow struct {
	from, to           *server
	topic, filter, qos string
	size               int  // of a payload, at least
	slow               bool // the subscriber takes at most 10,000 messages a second

	sent   int64
	got    atomic.Int64
	failed chan error
}

func (f *flow) client(ctx context.Context, program string, at *server, port string, args ...string) *exec.Cmd {
	id := program + "-" + hex.EncodeToString([]byte(f.topic+f.filter))
	cmd := exec.CommandContext(ctx, program, slices.Concat([]string{"-h", "127.0.0.1", "-p", port, "-q", f.qos, "-c", "-i", id}, at.login, args)...)
	cmd.Stderr = os.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL} // the rig may exit before ctx has ended the client
	return cmd
}

// subscribe starts the subscriber, which ends with ctx.
func (f *flow) subscribe(ctx context.Context) error {
	if err := f.client(ctx, "mosquitto_sub", f.to, f.to.mqttPort, "-t", f.filter, "-E").Run(); err != nil {
		return fmt.Errorf("create the session: %w", err)
	}
	port, err := relay(ctx, f.to.mqttPort)
	if err != nil {
		return err
	}
	cmd := f.client(ctx, "mosquitto_sub", f.to, port, "-t", f.filter)
	out, err := cmd.StdoutPipe()
	if err != nil {
		return err
	}
	if err := cmd.Start(); err != nil {
		return err
	}
	f.failed = make(chan error, 2)
	go func() {
		for lines := bufio.NewScanner(out); lines.Scan(); {
			if n, _ := strconv.ParseInt(lines.Text(), 10, 64); n != f.got.Load()+1 {
				f.failed <- fmt.Errorf("message %d has followed %d", n, f.got.Load())
				break
			}
			if f.got.Add(1)%100 == 0 && f.slow {
				time.Sleep(10 * time.Millisecond)
			}
		}
		f.failed <- fmt.Errorf("mosquitto_sub has ended: %v", cmd.Wait())
	}()
	return nil
}

// publish returns when the next n numbers are acknowledged.
func (f *flow) publish(ctx context.Context, n int) error {
	const most = 10_000 // mosquitto_pub ends too early if its packet identifiers wrap around
	for ; n > 0; n -= most {
		var lines bytes.Buffer
		for range min(n, most) {
			f.sent++
			fmt.Fprintf(&lines, "%0*d\n", f.size, f.sent)
		}
		cmd := f.client(ctx, "mosquitto_pub", f.from, f.from.mqttPort, "-t", f.topic, "-l")
		cmd.Stdin = &lines
		if err := cmd.Run(); err != nil {
			return fmt.Errorf("publish on %s: %w", f.topic, err)
		}
	}
	return nil
}

// await calls meanwhile until the subscriber has n messages.
func (f *flow) await(ctx context.Context, n int64, meanwhile func()) error {
	for had, since := int64(0), time.Now(); had < n; meanwhile() {
		select {
		case err := <-f.failed:
			return fmt.Errorf("%s: %w", f.filter, err)
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(10 * time.Millisecond):
		}
		if got := f.got.Load(); got > had {
			had, since = got, time.Now()
		} else if time.Since(since) > 2*rig.Patience {
			return fmt.Errorf("%s has brought %d of %d messages:\n%s", f.filter, had, n, f.to.Log(2000))
		}
	}
	return nil
}
