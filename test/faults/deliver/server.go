//go:build linux

package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/testkit/udprelay"
	"petiole/test/faults/rig"
)

// server is an edge or a hub with an MQTT port.
type server struct {
	*rig.Process
	program, conf, store, addr, http, mqttPort string
	login                                      []string // the arguments of mosquitto's clients; only the soak's plants need them
}

// limits are a server's max_queued and max_file. The zero maxFile is no limit.
type limits struct{ maxQueued, maxFile int }

// newServer writes a configuration. mqttKeys go into its block mqtt, and more to its top level.
func newServer(dir, name, program string, l limits, more string, mqttKeys ...string) (*server, error) {
	port, err1 := rig.FreePort()
	mqtt, err2 := rig.FreePort()
	http, err3 := rig.FreePort()
	s := &server{program: program, store: filepath.Join(dir, name), addr: rig.Addr(port), http: rig.Addr(http), mqttPort: strconv.Itoa(mqtt)}
	conf, err4 := rig.WriteFile(dir, name+".conf", fmt.Sprintf("listen: %q\nhttp: %q\njetstream { store_dir: %q, max_file: %d }\nmqtt { listen: %q, max_queued: %d\n%s }\n%s\n",
		s.addr, s.http, s.store, cmp.Or(l.maxFile, -1), rig.Addr(mqtt), l.maxQueued, strings.Join(mqttKeys, "\n"), more))
	s.conf = conf
	return s, errors.Join(err1, err2, err3, err4)
}

// join starts an edge with an invitation, and waits until it delivers commands.
func (s *server) join(ctx context.Context, token string) error {
	_, err := s.command(ctx, "", "join", token)
	if err := errors.Join(err, s.start()); err != nil {
		return err
	}
	_, err = s.command(ctx, `deliver CMD.* 0 waiting`, "status")
	return err
}

func (s *server) close() {
	if s != nil && s.Process != nil {
		s.Kill()
	}
}

func (s *server) start() (err error) {
	if s.Process, err = rig.Start(filepath.Base(s.program), s.conf+".log", s.program, "-c", s.conf); err != nil {
		return err
	}
	return rig.WaitReady(s.Process, s.addr, rig.StartTimeout)
}

// command repeats a command until its output matches pattern, and returns the last group of the match.
func (s *server) command(ctx context.Context, pattern string, args ...string) (found string, err error) {
	err = rig.Retry(ctx, func(ctx context.Context) error {
		out, err := exec.CommandContext(ctx, s.program, append(args, "-c", s.conf)...).CombinedOutput()
		match := regexp.MustCompile(pattern).FindStringSubmatch(string(out))
		if err != nil || match == nil {
			return fmt.Errorf("`%s` does not say %q: %v\n%s", strings.Join(args, " "), pattern, err, out)
		}
		found = match[len(match)-1]
		return nil
	})
	return found, err
}

// ask repeats a request until it succeeds.
func (s *server) ask(ctx context.Context, request func(context.Context, jetstream.JetStream) error) error {
	nc, err := nats.Connect(s.addr, nats.Timeout(rig.StartTimeout))
	if err != nil {
		return err
	}
	defer nc.Close()
	js, err := jetstream.New(nc)
	if err != nil {
		return err
	}
	return rig.Retry(ctx, func(ctx context.Context) error { return request(ctx, js) })
}

func (s *server) createStream(ctx context.Context, cfg jetstream.StreamConfig) error {
	return s.ask(ctx, func(ctx context.Context, js jetstream.JetStream) error {
		_, err := js.CreateStream(ctx, cfg)
		return err
	})
}

// pair is a hub, an invited edge and the line between them.
type pair struct {
	hub, edge *server
	line      *udprelay.Relay
}

func (s *pair) open(ctx context.Context, dir string, p rig.Programs, maxQueued int) error {
	port, err := rig.FreeUDPPort()
	if err := errors.Join(err, os.MkdirAll(dir, 0o755)); err != nil {
		return err
	}
	var errs [3]error
	s.line, errs[0] = udprelay.New(rig.Addr(port))
	s.hub, errs[1] = newServer(dir, "hub", p.Hub, limits{maxQueued: maxQueued}, fmt.Sprintf("edges { listen: %q }\n", rig.Addr(port))+`deliver: [{ stream: DATA, subjects: "*.data.>" }]`)
	s.edge, errs[2] = newServer(dir, "edge", p.Edge, limits{maxQueued: maxQueued}, "link { carrier: quic }")
	if err := errors.Join(errs[:]...); err != nil {
		return err
	}
	commands := jetstream.StreamConfig{Name: "CMD", Subjects: []string{"*.cmd.>"}, NoAck: true, MaxAge: 7 * 24 * time.Hour}
	if err := errors.Join(s.hub.start(), s.hub.createStream(ctx, commands)); err != nil {
		return err
	}
	token, err := s.hub.command(ctx, `edge join (\S+)`, "invite", "plant", "--url", s.line.Addr(),
		"--prefix", "{name}", "--export", "data.>=DATA", "--import", "CMD:{name}.cmd.>", "--deliver")
	if err != nil {
		return err
	}
	return s.edge.join(ctx, token)
}

func (s *pair) close() {
	s.edge.close()
	s.hub.close()
	if s.line != nil {
		_ = s.line.Close()
	}
}
