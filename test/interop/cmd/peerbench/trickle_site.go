package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"sync/atomic"
	"syscall"

	"github.com/nats-io/nats.go/jetstream"

	"petiole/internal/mqtt/packet"
	"petiole/internal/testkit/mqtttest"
	"petiole/test/faults/rig"
)

// trickleSite runs one cell: an edge with a disk of its own, a hub, and the line between them.
type trickleSite struct {
	cell
	o         *options
	line      *rig.Line
	disk      *rig.Disk
	hub, edge *env
	undo      []func() error

	sensor  *mqttConn // nil if till publishes
	till    jetstream.JetStream
	sales   [][]byte
	sent    int
	arrived func(context.Context) (uint64, error) // counts the hub's messages

	checkpointShare float64 // in bytes for each message; see age
	metrics         []metric
	err             error
}

// open starts both ends, and passes a first message. Call close even after an error.
func (s *trickleSite) open(ctx context.Context, binary, work string) error {
	dir, err := os.MkdirTemp(work, "")
	if err == nil && s.sale {
		s.sales, err = readSales(s.o.csv)
	}
	if err != nil {
		return err
	}
	// All files are in memory. A slow disk would merge commits, and the cells would delay each other.
	if err := syscall.Mount("none", dir, "tmpfs", 0, ""); err != nil {
		return fmt.Errorf("mount a tmpfs (this needs root): %w", err)
	}
	s.undo = append(s.undo, func() error { return syscall.Unmount(dir, syscall.MNT_DETACH) })
	if s.disk, err = rig.NewDisk(dir, 1<<30); err != nil {
		return err
	}
	s.undo = append(s.undo, s.disk.Close)
	// A shaped line carries only IP packets of the usual size.
	if s.line, err = rig.NewLine(rig.Shape{Queue: rig.Patience}); err != nil {
		return err
	}
	end := func(name string) *env {
		return &env{peer: s.peer, binary: binary, dir: filepath.Join(dir, name), addr: rig.Addr(4222), url: rig.Addr(4222), mqttAddr: rig.Addr(1883)}
	}
	s.hub, s.edge = end("hub"), end("edge")
	context.AfterFunc(ctx, s.edge.kill)
	s.undo = append(s.undo, func() error { s.edge.kill(); s.hub.kill(); s.line.Close(); return nil })
	if err := errors.Join(s.disk.Remount("noatime"+when(s.lazytime, ",lazytime")), s.configure(dir)); err != nil {
		return err
	}
	if err := s.line.Hub.Do(func() error { return s.startHub(ctx) }); err != nil {
		return err
	}
	if err := s.line.Edge.Do(func() error { return s.startEdge(ctx) }); err != nil {
		return err
	}
	return errors.Join(s.publish(ctx, 1), s.awaitHub(ctx))
}

func (s *trickleSite) close() (err error) {
	for _, undo := range slices.Backward(s.undo) {
		err = errors.Join(err, undo())
	}
	return err
}

func when(condition bool, text string) string {
	if condition {
		return text
	}
	return ""
}

// configure writes the files of both ends. The certificate does not name the line's address.
func (s *trickleSite) configure(dir string) error {
	l, err := newLinkEnd(s.peer, dir)
	l.addr = rig.LineHub + ":7423"
	base := func(name, dir string) string {
		if s.peer == peerMosquitto {
			return "user root\nallow_anonymous true\nqueue_qos0_messages true\npersistence true\npersistence_location " + dir + "/\nlistener 1883 127.0.0.1\n"
		}
		return fmt.Sprintf("server_name: %s\nlisten: %q\njetstream { store_dir: %q%s%s }\n%s", name, s.edge.addr, filepath.Join(dir, "js"),
			when(s.peer == peerNATS, ", domain: "+name), when(s.always, ", sync_interval: always"),
			when(name == "edge" && !s.sale, fmt.Sprintf("mqtt { listen: %q }\n", s.edge.mqttAddr)))
	}
	hub, edge := base("hub", s.hub.dir), base("edge", s.disk.MountPoint)
	switch s.peer {
	case peerPetiole:
		s.hub.binary = s.o.hub
		hub += fmt.Sprintf("edges { listen: %q }\n", l.addr)
		edge += "link { carrier: " + when(s.tcp, "tcp") + when(!s.tcp, "quic") + when(s.linger, `, linger: "1s"`) + " }\n"
	case peerNATS:
		hub += l.hubConf(s.peer, "")
		edge += fmt.Sprintf("leafnodes { remotes: [{ url: \"nats-leaf://%s:%s@%s\", tls { insecure: true } }] }\n", linkUser, linkPassword, l.addr)
	case peerMosquitto:
		hub += fmt.Sprintf("listener 7423 %s\ncertfile %s\nkeyfile %s\n", rig.LineHub, l.cert, l.key)
		edge += fmt.Sprintf("connection hub\naddress %s\nbridge_cafile %s\nbridge_insecure true\ntopic # out 1\n", l.addr, l.cert)
	}
	for e, conf := range map[*env]string{s.hub: hub, s.edge: edge} {
		err = errors.Join(err, os.Mkdir(e.dir, 0o700), os.WriteFile(filepath.Join(e.dir, confName), []byte(conf), 0o600))
	}
	return err
}

// startHub starts the hub, and sets s.arrived.
func (s *trickleSite) startHub(ctx context.Context) error {
	if s.peer != peerMosquitto {
		if err := s.hub.start(); err != nil {
			return err
		}
		nc, err := s.hub.connect()
		s.arrived = func(ctx context.Context) (uint64, error) {
			n, _, err := rig.StreamLast(ctx, nc, "COPY")
			return n, err
		}
		return err
	}
	sub, err := s.hub.startWithSession(ctx)
	if err != nil {
		return err
	}
	err = sub.request(mqtttest.Subscribe(packet.V311, 1, nil, mqtttest.Filter{Filter: "#"}))
	var got atomic.Uint64
	s.arrived = func(context.Context) (uint64, error) { return got.Load(), nil }
	go func() {
		for ; ; got.Add(1) {
			if _, err := mqtttest.Read(sub.in, packet.V311); err != nil {
				return
			}
		}
	}()
	return err
}

// startEdge starts the edge, makes it forward its messages, and connects the publisher.
func (s *trickleSite) startEdge(ctx context.Context) error {
	err := s.edge.start()
	if err == nil && (!s.sale || s.peer == peerMosquitto) {
		s.sensor, err = s.edge.dialMQTT(ctx, mqtttest.Connect{ClientID: "sensor"})
	}
	if err != nil || s.peer == peerMosquitto {
		return err
	}
	nc, err := s.edge.connect()
	if err != nil {
		return err
	}
	if s.till, err = jetstream.New(nc); err != nil {
		return err
	}
	if s.peer == peerPetiole {
		return s.join(ctx)
	}
	_, err1 := s.till.CreateStream(ctx, jetstream.StreamConfig{Name: "BENCH", Subjects: []string{"pos.>", "plant.>"}})
	hub, err2 := jetstream.NewWithDomain(nc, "hub")
	if err := errors.Join(err1, err2); err != nil {
		return err
	}
	source := &jetstream.StreamSource{Name: "BENCH", External: &jetstream.ExternalStream{APIPrefix: "$JS.edge.API"}}
	return rig.Retry(ctx, func(ctx context.Context) error { // fails until the leaf node has connected
		_, err := hub.CreateStream(ctx, jetstream.StreamConfig{Name: "COPY", Sources: []*jetstream.StreamSource{source}})
		return err
	})
}

// join invites Petiole's edge as the guides do, so its reports and marks count too.
func (s *trickleSite) join(ctx context.Context) error {
	export := []string{"plant.>=COPY"}
	if s.sale {
		export = []string{"pos.>=COPY"}
	}
	if err := errors.Join(rig.AwaitMatch(ctx, ".", s.hub.command, "status"), rig.AwaitMatch(ctx, ".", s.edge.command, "status")); err != nil {
		return err
	}
	out, err := s.hub.command(ctx, append([]string{"invite", "gw", "--url", rig.LineHub, "--prefix", "{name}", "--export"}, export...)...)
	token := regexp.MustCompile(`edge join (\S+)`).FindStringSubmatch(out)
	if token == nil {
		return errors.Join(err, fmt.Errorf("no invitation in %q", out))
	}
	if _, err := s.edge.command(ctx, "join", token[1]); err != nil {
		return err
	}
	return rig.AwaitMatch(ctx, "plan applied", s.hub.command, "edges", "show", "gw")
}

// command runs a command of one of Petiole's programs.
func (e *env) command(ctx context.Context, args ...string) (string, error) {
	return rig.Output(ctx, e.binary, append(args, "-c", filepath.Join(e.dir, confName))...)
}

// awaitHub waits until the hub has exactly as many messages as were sent.
func (s *trickleSite) awaitHub(ctx context.Context) error {
	return rig.Retry(ctx, func(ctx context.Context) error {
		n, err := s.arrived(ctx)
		if err == nil && n != uint64(s.sent) {
			err = fmt.Errorf("the hub has %d of %d messages; the edge's log ends with:\n%s", n, s.sent, s.edge.proc.Log(1000))
		}
		return err
	})
}
