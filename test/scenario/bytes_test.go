package scenario_test

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/hub/fleet/registry"
	"petiole/internal/config"
	"petiole/internal/fleet/plan"
	"petiole/internal/testkit/simfs"
	"petiole/test/scenario"
)

// One reading of 90 bytes a second costs at most 160 bytes of UDP payload, both directions together. A
// hub that syncs for longer than QUIC delays an acknowledgement sends that in a packet of its own.
// Readings that linger share a batch, and cost at most 60 bytes.
func TestBytesOfAReading(t *testing.T) {
	for _, c := range []struct {
		sync, linger time.Duration
		least, most  int64
	}{
		{5 * time.Millisecond, 0, 90, 160},
		{50 * time.Millisecond, 0, 90, 190},
		{50 * time.Millisecond, 5 * time.Second, 20, 60},
	} {
		t.Run(fmt.Sprint("syncs of ", c.sync, ", linger ", c.linger), func(t *testing.T) {
			scenario.Run(t, 1, func(s *scenario.Site) {
				got := bytesOfAReading(s, c.sync, c.linger)
				s.T.Logf("%d bytes", got)
				if got < c.least || got > c.most {
					s.T.Errorf("a reading costs %d bytes, want %d to %d", got, c.least, c.most)
				}
			})
		})
	}
}

// The hub's queue is full, and gets room for ten jobs now and then. The edge must not send its whole
// window each time, because the hub drops what does not fit.
func TestBytesToAFullStream(t *testing.T) {
	scenario.Run(t, 1, func(s *scenario.Site) {
		const size, rounds, jobs = 1000, 5, 10
		hub, edge := s.Hubs("", "hub")[0], s.Edge("", "press")
		office, err := s.Connect(hub).JetStream()
		s.Must("connect the office", err)
		_, err = office.AddStream(&nats.StreamConfig{Name: "JOBS", Discard: nats.DiscardNew, MaxMsgs: jobs})
		s.Must("create the stream", err)
		token, err := hub.Invite(edge.Name, registry.Rights{Exports: []plan.Export{{Subjects: []string{"jobs"}, To: "JOBS"}}})
		s.Must("invite", err)
		s.Must("join", edge.Join(token))
		time.Sleep(10 * time.Second)
		press, err := s.Connect(edge).JetStream()
		s.Must("connect the press", err)
		random, job := rand.NewChaCha8([32]byte{}), make([]byte, size)
		for range 500 {
			_, _ = random.Read(job)
			_, err := press.Publish("jobs", job)
			s.Must("publish", err)
		}
		time.Sleep(time.Minute)
		before := s.Net.Bytes(edge.Name, hub.Name)
		for range rounds {
			s.Must("make room", office.PurgeStream("JOBS"))
			time.Sleep(time.Minute)
		}
		info, err := office.StreamInfo("JOBS")
		s.Must("describe the stream", err)
		if got := s.Net.Bytes(edge.Name, hub.Name) - before; info.State.LastSeq != (rounds+1)*jobs || got > 3*rounds*jobs*size {
			s.T.Errorf("%d bytes were sent, and the hub is at job %d", got, info.State.LastSeq)
		}
	})
}

// setLinger restarts a joined edge with that key in its hub block.
func setLinger(s *scenario.Site, edge *scenario.Machine, linger time.Duration) {
	edge.Stop()
	file := filepath.Join(edge.Disk.Dir, config.JoinedFile)
	text, err := os.ReadFile(file)
	s.Must("read the hub block", err)
	text = bytes.Replace(text, []byte("hub: {"), fmt.Appendf(nil, "hub: { linger: %q\n", linger), 1)
	s.Must("write the hub block", edge.Disk.WriteFile(file, text))
	edge.Start()
}

func bytesOfAReading(s *scenario.Site, sync, linger time.Duration) int64 {
	const warmUp, readings = 4, 60
	hub, edge := s.Hubs("", "hub")[0], s.Edge("link { carrier: quic }", "press")
	token, err := hub.Invite(edge.Name, registry.Rights{Exports: []plan.Export{{Subjects: []string{"plant.>"}, To: "PLANT"}}})
	s.Must("invite", err)
	s.Must("join", edge.Join(token))
	if linger > 0 {
		setLinger(s, edge, linger)
	}
	hub.Disk.Logs.SetHook(func(op simfs.Op, _ string) error {
		if op == simfs.OpSync {
			time.Sleep(sync)
		}
		return nil
	})
	time.Sleep(10 * time.Second) // the plan and the first report cross

	sensor, err := s.Connect(edge).JetStream()
	s.Must("connect the sensor", err)
	onLine := func() int64 { return s.Net.Bytes(edge.Name, hub.Name) + s.Net.Bytes(hub.Name, edge.Name) }
	var before int64
	for i := range warmUp + readings {
		if i == warmUp {
			time.Sleep(linger)
			before = onLine()
		}
		_, err := sensor.Publish("plant.press.7", fmt.Appendf(nil,
			`{"ts":"2026-03-14T09:%02d:%02d.%03dZ","line":4,"temp":%.2f,"bar":%.2f,"rpm":%d,"state":"run"}`,
			i/60%60, i%60, i*379%1000, 60+float64(i*37%100)/20, 6+float64(i*53%100)/100, 480+i*7%40))
		s.Must("publish", err)
		time.Sleep(time.Second)
	}
	time.Sleep(linger)
	cost := (onLine() - before) / readings

	office, err := s.Connect(hub).JetStream()
	s.Must("open the office", err)
	info, err := office.StreamInfo("PLANT")
	s.Must("look at the hub's stream", err)
	if info.State.Msgs != warmUp+readings {
		s.T.Errorf("the hub has %d readings, want %d", info.State.Msgs, warmUp+readings)
	}
	return cost
}
