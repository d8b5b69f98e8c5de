//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/test/faults/rig"
	"petiole/test/faults/rig/tiers"
)

// replays is one set-up, and the times for one message from each of its runs.
type replays struct {
	name             string
	fromSite, padded bool

	elapsed, sender, office []time.Duration
}

func (c *replays) processor() time.Duration { return median(c.sender) + median(c.office) }

// measureReplays compares the replay of a backlog from a single site with an edge's. Both export with prefix and
// origin. The site's messages have come from a gateway, so they have origin headers. A second edge sends as many bytes.
func measureReplays(w *world) {
	all := []*replays{{name: "edge"}, {name: "edge with such headers", padded: true}, {name: "site", fromSite: true}}
	for _, c := range slices.Repeat(all, w.rounds) {
		w.replay(c)
	}
	for _, c := range all {
		fmt.Printf("sites: replay: %s: %.0f messages a second; processor time for each: %v at the sender, %v at head office, together %.2f of the edge's\n",
			c.name, 1/median(c.elapsed).Seconds(), median(c.sender), median(c.office), float64(c.processor())/float64(all[0].processor()))
	}
}

func (w *world) replay(c *replays) {
	w.Office = w.StartHub("office", w.programs.Hub, 1)
	above, office := w.Office, w.Office.Nodes[0]
	if c.fromSite {
		above = w.StartHub("hull", w.programs.Hub, 1)
		w.Run(above, "join", w.Invite(above))
	}
	gateway := w.AddGateway(above, w.programs.Edge, "press")
	w.Must(gateway.AwaitDelivered(w.Ctx))
	w.fill(gateway, 1, false)
	w.awaitStored(w.Office, 1)
	w.Must(office.Stop(rig.StopTimeout))
	w.fill(gateway, w.backlog, c.padded)
	sender := w.restartSender(gateway, above)

	before := w.cpu(sender)
	w.Must(w.Office.Start(office))
	early, began := w.awaitStored(w.Office, 2), time.Now()
	all := w.awaitStored(w.Office, 1+w.backlog)
	if all == early {
		w.Must(errors.New("the replay is too short to time: raise -backlog"))
	}
	c.elapsed = append(c.elapsed, time.Since(began)/time.Duration(all-early))
	c.sender = append(c.sender, (w.cpu(sender)-before)/time.Duration(w.backlog))
	c.office = append(c.office, w.cpu(office.Process)/time.Duration(w.backlog))
	for _, hub := range []*rig.Region{above, w.Office} {
		hub.Close()
		w.Must(os.RemoveAll(hub.Dir))
	}
}

// restartSender returns the program with the backlog, which then has no checkpoint left to write.
func (w *world) restartSender(gateway *rig.Site, above *rig.Region) *rig.Process {
	if above == w.Office {
		w.Must(gateway.Edge.Stop(rig.StopTimeout))
		w.Must(gateway.StartEdge())
		return gateway.Edge
	}
	w.awaitStored(above, 1+w.backlog)
	gateway.Close()
	w.Must(above.Nodes[0].Stop(rig.StopTimeout))
	w.Must(above.Start(above.Nodes...))
	return above.Nodes[0].Process
}

// fill publishes n messages. A refused one shows later, because it never arrives.
func (w *world) fill(gateway *rig.Site, n int, padded bool) {
	rows, err := rig.RowsOrSamples(w.csv)
	w.Must(err)
	nc, err := nats.Connect(gateway.EdgeURL(), nats.Timeout(rig.StartTimeout))
	w.Must(err)
	defer nc.Close()
	for i := range n - 1 {
		m := &nats.Msg{Subject: "pos.sale", Data: rows[i%len(rows)].Data}
		if padded {
			m.Header = nats.Header{
				"Padding-Edge": {"press"}, "Padding-Stream": {"EXPORT_" + tiers.Stream},
				"Padding-Sequence": {fmt.Sprint(i)}, "Padding-Time": {time.Now().UTC().Format(time.RFC3339Nano)},
			}
		}
		w.Must(nc.PublishMsg(m))
	}
	_, err = nc.Request("pos.sale", rows[0].Data, rig.Patience)
	w.Must(err)
}

// awaitStored waits until a hub has at least n messages, and returns how many it has.
func (w *world) awaitStored(hub *rig.Region, n int) int {
	nc, err := nats.Connect(hub.Nodes[0].URL(), nats.Timeout(rig.StartTimeout))
	w.Must(err)
	defer nc.Close()
	ctx, cancel := context.WithTimeout(w.Ctx, rig.Patience)
	defer cancel()
	for {
		have, _, err := rig.StreamLast(ctx, nc, tiers.Stream)
		if int(have) >= n {
			return int(have)
		}
		if rig.Pause(ctx, 10*time.Millisecond) != nil {
			w.Must(errors.Join(fmt.Errorf("%s does not get %d messages", hub.Name, n), err))
		}
	}
}

func (w *world) cpu(p *rig.Process) time.Duration {
	u, err := p.Usage()
	w.Must(err)
	return u.CPU
}
