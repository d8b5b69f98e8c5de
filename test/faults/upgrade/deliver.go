//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strconv"

	"github.com/nats-io/nats.go"

	"petiole/test/faults/rig"
)

// runDeliver checks that a released edge's backlog reaches the subscribers of a hub with `deliver`, and that a hub
// of 0.4 or later then opens the store.
func runDeliver(ctx context.Context, c setup) error {
	s := &rig.Site{
		Dir: c.dir, Programs: rig.Programs{Edge: c.old.Edge, Hub: c.now.Hub}, Exports: []rig.Export{{Stream: exported, To: arrived}},
		HubMore: fmt.Sprintf(`deliver: [{ stream: %s, subjects: "data.>" }]`, arrived),
	}
	defer s.Close()
	if err := errors.Join(os.MkdirAll(c.dir, 0o755), s.Prepare(), s.StartEdge()); err != nil {
		return err
	}
	if err := errors.Join(s.CreateStream(ctx, exported, "data.>"), publishNumbers(s.EdgeURL(), c.rows), s.Edge.Stop(rig.StopTimeout), s.StartHub()); err != nil {
		return err
	}
	hub, err := nats.Connect(s.HubURL(), nats.Timeout(rig.StartTimeout))
	if err != nil {
		return err
	}
	defer hub.Close()
	sub, err := hub.SubscribeSync("data.>")
	if err := errors.Join(err, hub.Flush(), s.StartEdge()); err != nil {
		return err
	}
	for i := range c.rows {
		m, err := sub.NextMsg(c.linking)
		if err != nil || string(m.Data) != strconv.Itoa(i) || m.Header.Get("Petiole-Time") == "" {
			return fmt.Errorf("in place of message %d the subscriber gets %+v: %v", i, m, err)
		}
	}
	if c.old.version < v04 {
		return nil
	}
	s.Programs.Hub, s.HubMore = c.old.Hub, ""
	if err := errors.Join(s.Hub.Stop(rig.StopTimeout), s.WriteHubConfig(), s.StartHub(), publishNumbers(s.EdgeURL(), 1)); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, c.linking)
	defer cancel()
	return s.WaitHub(ctx, arrived, uint64(c.rows)+1)
}

// publishNumbers stores the numbers below n. Every second one has QoS 1.
func publishNumbers(url string, n int) error {
	nc, err := nats.Connect(url, nats.Timeout(rig.StartTimeout))
	if err != nil {
		return err
	}
	defer nc.Close()
	for i := 0; i < n && err == nil; i++ {
		_, err = nc.RequestMsg(&nats.Msg{Subject: "data.a", Data: []byte(strconv.Itoa(i)), Header: nats.Header{"Nmqtt-Pub": {strconv.Itoa(i % 2)}}}, rig.Patience)
	}
	return err
}
