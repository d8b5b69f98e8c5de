package forks

import (
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/hub/fleet/registry"
	"petiole/internal/fleet/plan"
	"petiole/test/scenario"
)

// world is a hub and an edge, with the cells that go through an event together. All cells get the same
// messages. Those are numbered from 1, and no number is used again.
type world struct {
	*scenario.Site
	nodes     []*scenario.Machine
	hub, edge *scenario.Machine // hub is the node that clients use
	clients   map[*scenario.Machine]*nats.Conn
	originAt  domain
	cells     []*cell
	published int
}

// cell is one reader. It has an origin of its own, so that no other reader makes that log an epoch.
type cell struct {
	*world
	reader   reader
	from, to string // the origin's name, and that of the reader's stream or directory
	got      []int
}

// newWorld takes readers whose origins are at the same end.
func newWorld(s *scenario.Site, nodes int, readers []reader) *world {
	w := &world{Site: s, originAt: readers[0].origin, clients: map[*scenario.Machine]*nats.Conn{}}
	rights := registry.Rights{Manage: true}
	for _, r := range readers {
		c := &cell{world: w, reader: r, from: "ORIGIN_" + r.name, to: "TARGET_" + r.name}
		w.cells = append(w.cells, c)
		rights.Streams = append(rights.Streams, c.to)
		rights.Extra.Read = append(rights.Extra.Read, plan.Import{Stream: c.from})
	}
	w.nodes = s.Hubs("", []string{"hub", "hub2", "hub3"}[:nodes]...)
	w.hub, w.edge = w.nodes[0], s.Edge("link { carrier: tcp }", "shop")
	w.createOrigins()
	var token string
	s.Await("invite", func() (err error) {
		token, err = w.hub.Invite(w.edge.Name, rights)
		return err
	})
	s.Must("join", w.edge.Join(token))
	return w
}

// origin returns the machine that has the origins.
func (w *world) origin() *scenario.Machine {
	if w.originAt == atEdge {
		return w.edge
	}
	return w.hub
}

// peer returns the other end of the link.
func (w *world) peer() *scenario.Machine {
	if w.originAt == atEdge {
		return w.hub
	}
	return w.edge
}

func (w *world) client(m *scenario.Machine) *nats.Conn {
	if w.clients[m] == nil {
		w.clients[m] = w.Connect(m)
	}
	return w.clients[m]
}

func (w *world) js(m *scenario.Machine) nats.JetStreamContext {
	js, err := w.client(m).JetStream()
	w.Must("open JetStream", err)
	return js
}

// stop stops a program and its client.
func (w *world) stop(m *scenario.Machine) {
	if nc := w.clients[m]; nc != nil {
		nc.Close()
		delete(w.clients, m)
	}
	m.Stop()
}

func (w *world) create(m *scenario.Machine, cfg nats.StreamConfig) {
	if m == w.hub {
		cfg.Replicas = len(w.nodes)
	}
	w.Await("create "+cfg.Name, func() error {
		_, err := w.js(m).AddStream(&cfg)
		return err
	})
}

func (w *world) createOrigins() {
	for _, c := range w.cells {
		w.create(w.origin(), nats.StreamConfig{Name: c.from})
	}
}

func (w *world) deleteOrigins() {
	for _, c := range w.cells {
		w.Must("delete "+c.from, w.js(w.origin()).DeleteStream(c.from))
	}
}

func (w *world) attach() {
	for _, c := range w.cells {
		c.reader.attach(c)
	}
}

func (w *world) publish(count int) {
	nc := w.client(w.origin())
	for i := range count {
		w.published++
		data := fmt.Appendf(nil, `{"n":%d}`, w.published)
		for _, c := range w.cells {
			if i < count-1 { // the last acknowledgement covers it
				w.Must("publish", nc.Publish(c.from, data))
				continue
			}
			_, err := w.js(w.origin()).Publish(c.from, data)
			w.Must("publish", err)
		}
	}
}

// deliver publishes, and waits until each reader has the last message.
func (w *world) deliver(count int) {
	w.publish(count)
	for _, c := range w.cells {
		w.Await(fmt.Sprint("deliver message ", w.published), func() error {
			time.Sleep(500 * time.Millisecond)
			err := c.reader.collect(c)
			if err == nil && !slices.Contains(c.got, w.published) {
				err = fmt.Errorf("%s has %v", c.reader.name, c.got)
			}
			return err
		})
	}
	time.Sleep(100 * time.Millisecond) // for the acknowledgements
}

// read extends list, which has the numbers of the stream's first messages, to the stream's end.
func (w *world) read(m *scenario.Machine, stream string, list *[]int) error {
	info, err := w.js(m).StreamInfo(stream)
	if err != nil {
		return err
	}
	for seq := uint64(len(*list)) + 1; seq <= info.State.LastSeq; seq++ {
		msg, err := w.js(m).GetMsg(stream, seq)
		if err != nil {
			return err
		}
		*list = append(*list, w.number(msg.Data))
	}
	return nil
}

// number returns the number in a message, or in the summary of one message.
func (w *world) number(data []byte) int {
	var m struct {
		N, Count int
		Key      int `json:"key,string"`
	}
	w.Must("decode a message", json.Unmarshal(data, &m))
	if m.Count > 1 {
		w.T.Errorf("a summary counts its reading more than once: %s", data)
	}
	return max(m.N, m.Key)
}
