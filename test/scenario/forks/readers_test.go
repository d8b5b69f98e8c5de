package forks

import (
	"bytes"
	"compress/gzip"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"petiole/hub/fleet/registry"
	"petiole/internal/fleet/plan"
)

// domain is the JetStream domain of one end of the link.
type domain string

const (
	atEdge domain = "shop"
	atHub  domain = "hub"
)

// reader is a column of the table.
type reader struct {
	name    string
	origin  domain
	attach  func(*cell)
	collect func(*cell) error // updates cell.got
}

var readers = []reader{
	{"export", atEdge, addExport(""), readTarget},
	{"changes", atEdge, addExport("changes"), readTarget},
	{"summaries", atEdge, addExport("every=1s fields=n by=n"), readTarget},
	{"hub-source", atEdge, addSource, readTarget},
	{"edge-source", atHub, addSource, readTarget},
	{"hub-mirror", atEdge, addMirror, readMirror},
	{"edge-mirror", atHub, addMirror, readMirror},
	{"import", atHub, addImport, consumeImport},
	{"sink", atHub, addSink, readSink},
}

func addExport(rule string) func(*cell) {
	return func(c *cell) {
		c.create(c.hub, nats.StreamConfig{Name: c.to})
		exports := []plan.Export{{Stream: c.from, To: c.to}}
		edit := registry.Edit{Entries: registry.Rights{Plan: plan.Plan{Exports: exports}}}
		if rule != "" {
			edit.Reduce, edit.Keep = &rule, new("1d") // a recovered hub fetches the kept results again
		}
		c.Await("add the export", func() error { return c.hub.Set(c.edge.Name, edit) })
	}
}

func (c *cell) source() *nats.StreamSource {
	return &nats.StreamSource{Name: c.from, External: &nats.ExternalStream{APIPrefix: "$JS." + string(c.reader.origin) + ".API"}}
}

func addSource(c *cell) {
	c.create(c.peer(), nats.StreamConfig{Name: c.to, Sources: []*nats.StreamSource{c.source()}})
}

func readTarget(c *cell) error { return c.read(c.peer(), c.to, &c.got) }

func addMirror(c *cell) {
	c.create(c.peer(), nats.StreamConfig{Name: c.to, Mirror: c.source()})
}

// readMirror follows the advice of the check. A mirror keeps its origin's sequences, so it must stop at
// a fork (docs/reference/mirrors.md). One that continues, or stops without that advice, lacks messages.
func readMirror(c *cell) error {
	before := len(c.got)
	if err := readTarget(c); err != nil || len(c.got) > before {
		return err
	}
	if strings.Contains(c.check(c.peer()), "delete the mirror and create it again") {
		c.Must("delete the mirror", c.js(c.peer()).DeleteStream(c.to))
		c.got = nil
		addMirror(c)
	}
	return nil
}

func addImport(c *cell) {
	c.edge.Configure("link { carrier: tcp }\nimports: [{ stream: "+c.from+" }]", "")
	c.Must("add the import", c.edge.Reload())
	c.Await("add its consumer", func() error {
		_, err := c.js(c.edge).AddConsumer(c.from, &nats.ConsumerConfig{Durable: "till", AckPolicy: nats.AckExplicitPolicy})
		return err
	})
}

func consumeImport(c *cell) error {
	js, err := jetstream.New(c.client(c.edge))
	c.Must("open JetStream", err)
	till, err := js.Consumer(c.T.Context(), c.from, "till")
	if err != nil {
		return err
	}
	batch, err := till.FetchNoWait(200)
	if err != nil {
		return err
	}
	for m := range batch.Messages() {
		c.got = append(c.got, c.number(m.Data()))
		err = errors.Join(err, m.Ack())
	}
	return errors.Join(err, batch.Error())
}

func addSink(c *cell) {
	c.to = c.T.TempDir()
	for _, m := range c.nodes {
		m.Configure(fmt.Sprintf(`sinks: [{ stream: %s, directory: %q, every: "1s" }]`, c.from, c.to), "")
		c.Must("add the sink", m.Reload())
	}
}

func readSink(c *cell) error {
	names, err := filepath.Glob(filepath.Join(c.to, "*", "*.jsonl.gz"))
	c.got = nil
	for _, name := range names {
		content, err := os.ReadFile(name)
		c.Must("read "+name, err)
		lines, err := gzip.NewReader(bytes.NewReader(content))
		c.Must("unzip "+name, err)
		for d := json.NewDecoder(lines); d.More(); {
			var row struct{ Data json.RawMessage }
			c.Must("decode "+name, d.Decode(&row))
			c.got = append(c.got, c.number(row.Data))
		}
	}
	return err
}
