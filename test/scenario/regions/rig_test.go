package regions

import (
	"bytes"
	"compress/gzip"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/hub/fleet/commands/overview"
	"petiole/hub/fleet/registry"
	"petiole/internal/fleet"
	"petiole/internal/fleet/plan"
	"petiole/internal/testkit/storetest"
	"petiole/node"
	"petiole/test/scenario"
)

func TestMain(m *testing.M) { os.Exit(storetest.RunInMemory(m)) }

const prices = "KV_PRICES"

// world is two clusters with the same sink. North begins with the stream SALES and the bucket PRICES.
type world struct {
	*scenario.Site
	north, south *region
	archive      string
	sold         []string // each sale's edge and payload
}

type region struct {
	name  string
	nodes []*scenario.Machine
	*client
}

// client uses one machine.
type client struct {
	*scenario.Machine
	site *scenario.Site
	node *node.Node // the run of the program that nc is connected to
	nc   *nats.Conn
}

// js connects again after a restart. nats.go would hold a mutex for that, which stops the simulated clock.
func (c *client) js() nats.JetStreamContext {
	if c.node != c.Node() {
		c.node, c.nc = c.Node(), c.site.Connect(c.Machine, nats.NoReconnect())
	}
	js, err := c.nc.JetStream()
	c.site.Must("use JetStream", err)
	return js
}

func run(t *testing.T, nodes int, script func(*world)) {
	scenario.Run(t, 1, func(s *scenario.Site) {
		w := &world{Site: s, archive: t.TempDir()}
		w.north, w.south = w.addRegion("north", nodes), w.addRegion("south", nodes)
		for _, r := range []*region{w.north, w.south} {
			for _, m := range r.nodes {
				m.Configure(w.settings(r), "")
				m.Start()
			}
			r.client = &client{Machine: r.nodes[0], site: s}
		}
		w.addStream(w.north, nats.StreamConfig{Name: "SALES"})
		w.addPrices()
		w.setPrice("2.00")
		script(w)
	})
}

func (w *world) addRegion(name string, nodes int) *region {
	return &region{name: name, nodes: w.AddHubs(name, []string{name + "1", name + "2", name + "3"}[:nodes]...)}
}

func (w *world) settings(of *region) string {
	var gateways []string
	for _, r := range []*region{w.north, w.south} {
		var urls []string
		for _, m := range r.nodes {
			urls = append(urls, `"nats://`+m.Name+`:7222"`)
		}
		gateways = append(gateways, fmt.Sprintf("{ name: %s, urls: [%s] }", r.name, strings.Join(urls, ", ")))
	}
	return fmt.Sprintf("gateway { name: %s, port: 7222, authorization { user: node, password: secret }, gateways: [%s] }\nsinks: [{ stream: SALES, directory: %q, every: \"1s\" }]\n",
		of.name, strings.Join(gateways, ", "), w.archive)
}

func errorOf[T any](_ T, err error) error { return err }

func (w *world) addStream(r *region, cfg nats.StreamConfig) {
	cfg.Replicas = len(r.nodes)
	w.Await("add "+cfg.Name, func() error { return errorOf(r.js().AddStream(&cfg)) })
}

func (w *world) addPrices() {
	w.Await("add the bucket", func() error {
		return errorOf(w.north.js().CreateKeyValue(&nats.KeyValueConfig{Bucket: "PRICES", Replicas: len(w.north.nodes)}))
	})
}

func (w *world) setPrice(price string) {
	w.Await("set the price", func() error { return errorOf(w.north.js().Publish("$KV.PRICES.tea", []byte(price))) })
}

func (w *world) cutGateway() {
	for _, m := range w.north.nodes {
		w.Cut(m, w.south.nodes...)
	}
}

// shopRights is the plan of the manual, with a protected import.
func shopRights() registry.Rights {
	return registry.Rights{
		Exports: []plan.Export{{Subjects: []string{"pos.>"}, To: "SALES"}}, Imports: []plan.Import{{Stream: prices, Protect: plan.On}},
	}
}

func (w *world) open(r *region, name, settings string, rights registry.Rights) *client {
	shop := w.Edge(settings, name)
	w.join(r, shop, rights)
	return &client{Machine: shop, site: w.Site}
}

func (w *world) join(r *region, shop *scenario.Machine, rights registry.Rights) {
	w.Await("invite "+shop.Name, func() error {
		token, err := r.Invite(shop.Name, rights)
		if err == nil {
			w.Must("join", shop.Join(token))
		}
		return err
	})
}

func (w *world) sell(n int, shops ...*client) {
	for range n {
		for _, shop := range shops {
			sale := fmt.Sprint(len(w.sold))
			w.Await("sell", func() error { return errorOf(shop.js().Publish("pos.till", []byte(sale), nats.MsgId(sale))) })
			w.sold = append(w.sold, shop.Name+" "+sale)
		}
	}
}

// shows waits until the text of a value contains want.
func (w *world) shows(what, want string, value func() any) {
	w.T.Helper()
	w.Await(what, func() error {
		if got := fmt.Sprintf("%+v", value()); !strings.Contains(got, want) {
			return fmt.Errorf("got %s, want %s", got, want)
		}
		return nil
	})
}

// wantRows waits until each sale is one row.
func (w *world) wantRows() {
	w.T.Helper()
	w.shows("the rows", fmt.Sprint(slices.Sorted(slices.Values(w.sold))), func() any { return w.rows() })
}

func (w *world) rows() (rows []string) {
	names, err := filepath.Glob(filepath.Join(w.archive, "*", "*.jsonl.gz"))
	w.Must("list the files", err)
	for _, name := range names {
		content, err := os.ReadFile(name)
		w.Must("read "+name, err)
		lines, err := gzip.NewReader(bytes.NewReader(content))
		w.Must("unzip "+name, err)
		for d := json.NewDecoder(lines); d.More(); {
			var row struct {
				Edge string
				Data json.RawMessage
			}
			w.Must("decode "+name, d.Decode(&row))
			rows = append(rows, row.Edge+" "+string(row.Data))
		}
	}
	slices.Sort(rows)
	return rows
}

func (w *world) wantPrice(want string, shops ...*client) {
	w.T.Helper()
	for _, shop := range shops {
		w.shows("the price at "+shop.Name, want, func() any {
			m, err := shop.js().GetLastMsg(prices, "$KV.PRICES.tea")
			if err != nil {
				return err
			}
			return string(m.Data)
		})
	}
}

func (w *world) list(r *region) (list overview.EdgeList) {
	w.Must("hub edges", r.Do(overview.EdgesCommand, nil, &list))
	return list
}

// wantRow waits until a part of the row of a region's only edge contains want.
func (w *world) wantRow(r *region, want string, part func(fleet.Export, fleet.Import) any) {
	w.T.Helper()
	w.shows("the edge's row", want, func() any {
		for _, e := range w.list(r).Edges {
			return part(append(e.Exports, fleet.Export{})[0], append(e.Imports, fleet.Import{})[0])
		}
		return nil
	})
}

func exportError(x fleet.Export, _ fleet.Import) any { return x.Error }
func importState(_ fleet.Export, im fleet.Import) any {
	return fmt.Sprintf("%s, lacks %d: %s", im.State(), im.Lacks, im.Problem())
}

func ledger(x fleet.Export, _ fleet.Import) any {
	return fmt.Sprintf("stored %d, waiting %d, lost %d.", x.Counts().Stored, x.Waiting, x.Lost)
}

// wantWell waits until the checks of all nodes and of the shops pass. An event would last for a day.
func (w *world) wantWell(shops ...*client) {
	w.T.Helper()
	time.Sleep(5 * time.Second) // the edges report, and the trackers scan
	machines := slices.Concat(w.north.nodes, w.south.nodes)
	for _, shop := range shops {
		machines = append(machines, shop.Machine)
	}
	for _, m := range machines {
		w.Await("the check of "+m.Name, func() error {
			st, err := m.Status()
			if failing := st.Conditions.Failing(); len(failing) > 0 {
				return fmt.Errorf("%+v", failing)
			}
			return err
		})
	}
}

// leader waits until a node of r leads a stream.
func (w *world) leader(r *region, stream string) (found *scenario.Machine) {
	w.T.Helper()
	w.Await("a leader of "+stream, func() error {
		for _, found = range r.nodes {
			if n := found.Node(); n != nil {
				if st, ok := n.Engine.Stream(stream); ok && st.Leading() {
					return nil
				}
			}
		}
		return fmt.Errorf("%s has none", r.name)
	})
	return found
}
