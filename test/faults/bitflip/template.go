//go:build linux

package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"petiole/test/faults/rig"
)

// The streams in the prepared stores, whose copies get damaged.
const (
	packed   = "PACKED"   // small messages, some removed
	large    = "LARGE"    // messages of 5 to 150 KiB
	values   = "VALUES"   // a few keys, written over and over
	work     = "WORK"     // has consumers that have acknowledged half of its messages
	exported = "EXPORTED" // exported to a hub
	stamped  = "STAMPED"  // filled by an export, so its messages have stamps
	squeezed = "SQUEEZED" // likewise, and compressed
)

var (
	published   = []string{packed, large, values, work, exported}
	arrived     = []string{stamped, squeezed}
	streamNames = slices.Concat(published, arrived)
	sizes       = map[string]int{packed: 4000, large: 24, values: 1500, work: 1200, exported: 2500, stamped: 1500, squeezed: 1500} // in messages
)

// expected is a message that was acknowledged and not removed.
type expected struct {
	stream  string
	seq     uint64
	subject string
	sum     rig.Sum
	size    int // length of the data
}

// streamTemplate describes what a stream holds before any damage.
type streamTemplate struct {
	name     string
	config   jetstream.StreamConfig
	messages map[uint64]*expected
	removed  map[uint64]bool
	last     uint64
	// consumers maps each consumer's name to its acknowledgement floor, as a stream sequence.
	consumers map[string]uint64
}

// template is a prepared store, as a stopped or killed edge left it. Each case damages a copy of
// it.
type template struct {
	name    string // "stopped" or "killed"
	dir     string
	older   string // path of an old copy of meta.db, made when only one stream existed
	streams map[string]*streamTemplate
	files   map[string]*file
	places  map[string][]place // the byte ranges that can be damaged, by the kind of structure that they hold
}

func (t *template) total() (n int) {
	for _, s := range t.streams {
		n += len(s.messages)
	}
	return n
}

// marker returns a text that is put into a message's data, so that the message can be located in
// the store's files.
func marker(stream string, n int) string { return fmt.Sprintf("<<%s/%08d>>", stream, n) }

var markers = regexp.MustCompile(`<<([A-Z]+)/([0-9]{8})>>`)

// body makes the data of the n-th message of a stream.
func body(stream string, n, size int) []byte {
	b := make([]byte, 0, size+8)
	b = append(b, marker(stream, n)...)
	r := rand.New(rand.NewPCG(uint64(n), uint64(len(stream))*31+uint64(stream[0])))
	for len(b) < size {
		b = append(b, byte(r.Uint32()))
	}
	rig.Dilute(b)
	return b
}

// makeTemplates runs an edge with a hub and fills the edge's streams. It returns two copies of the
// edge's store, one made after a kill and one after a clean stop. The result hub is the directory
// of the hub's store.
func makeTemplates(ctx context.Context, dir string, programs rig.Programs, compression rig.Compression) (ts []*template, hub string, err error) {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return nil, "", err
	}
	site := &rig.Site{Dir: dir, Programs: programs, Exports: []rig.Export{{Stream: exported, To: exported}}}
	if err := site.Prepare(); err != nil {
		return nil, "", err
	}
	defer site.Close()
	if err := errors.Join(site.StartHub(), site.StartEdge()); err != nil {
		return nil, "", err
	}
	old := filepath.Join(dir, "older-meta.db")
	err = errors.Join(createStreams(ctx, site.EdgeURL(), compression, packed), site.Edge.Stop(rig.StopTimeout), copyFile(filepath.Join(site.EdgeStore, "meta.db"), old))
	if err != nil {
		return nil, "", err
	}
	streams, err := exportInto(ctx, site.EdgeStore, filepath.Join(dir, "origin"), programs, compression)
	if err != nil {
		return nil, "", err
	}
	if err := site.StartEdge(); err != nil {
		return nil, "", err
	}
	own, err := fill(ctx, site.EdgeURL(), compression, published)
	if err != nil {
		return nil, "", err
	}
	maps.Copy(streams, own)
	if err := site.WaitHub(ctx, exported, uint64(len(streams[exported].messages))); err != nil {
		return nil, "", err
	}
	// Wait before copying the store. After an idle second the edge marks the end of its log as
	// synced, and saves its positions. Before that, damage to the end of the log would look like a
	// torn write.
	if err := idle(ctx, 2500*time.Millisecond); err != nil {
		return nil, "", err
	}
	site.Edge.Kill()
	add := func(name string) error {
		t := &template{name: name, dir: filepath.Join(dir, name), older: old, streams: streams}
		if err := copyTree(site.EdgeStore, t.dir); err != nil {
			return err
		}
		if err := t.survey(); err != nil {
			return err
		}
		ts = append(ts, t)
		return nil
	}
	if err := add("killed"); err != nil {
		return nil, "", err
	}
	if err := site.Hub.Stop(rig.StopTimeout); err != nil {
		return nil, "", err
	}
	if err := site.StartEdge(); err != nil {
		return nil, "", err
	}
	if err := site.Edge.Stop(rig.StopTimeout); err != nil {
		return nil, "", err
	}
	return ts, site.HubStore, add("stopped")
}

// exportInto lets a hub run on the store, and receive the streams that only a hub can write.
func exportInto(ctx context.Context, store, dir string, programs rig.Programs, compression rig.Compression) (map[string]*streamTemplate, error) {
	site := &rig.Site{Dir: dir, Programs: programs, HubStore: store}
	for _, name := range arrived {
		site.Exports = append(site.Exports, rig.Export{Stream: name, To: name})
	}
	defer site.Close()
	err := errors.Join(os.Mkdir(dir, 0o755), site.Prepare(), site.StartHub(), createStreams(ctx, site.HubURL(), compression, arrived...), site.StartEdge())
	if err != nil {
		return nil, err
	}
	streams, err := fill(ctx, site.EdgeURL(), compression, arrived)
	if err != nil {
		return nil, err
	}
	for _, name := range arrived {
		if err := site.WaitHub(ctx, name, streams[name].last); err != nil {
			return nil, err
		}
	}
	return streams, site.Hub.Stop(rig.StopTimeout)
}

// idle waits for d, during which edge and hub have nothing to do.
func idle(ctx context.Context, d time.Duration) error {
	select {
	case <-ctx.Done():
		return ctx.Err()
	case <-time.After(d):
		return nil
	}
}

// configOf is a stream's configuration.
func configOf(name string, compression rig.Compression) jetstream.StreamConfig {
	c := jetstream.StreamConfig{Name: name, Subjects: []string{name + ".>"}, Storage: jetstream.FileStorage, AllowDirect: true}
	c.Compression = compression.Setting(name == exported || name == values || name == squeezed)
	if name == values {
		c.MaxMsgsPerSubject = 1
	}
	return c
}

func createStreams(ctx context.Context, url string, compression rig.Compression, names ...string) error {
	nc, err := nats.Connect(url, nats.Timeout(rig.StartTimeout))
	if err != nil {
		return err
	}
	defer nc.Close()
	js, err := jetstream.New(nc)
	if err != nil {
		return err
	}
	for _, name := range names {
		if _, err := js.CreateStream(ctx, configOf(name, compression)); err != nil {
			return fmt.Errorf("create stream %s: %w", name, err)
		}
	}
	return nil
}

// fill makes the streams and publishes into them.
func fill(ctx context.Context, url string, compression rig.Compression, names []string) (map[string]*streamTemplate, error) {
	nc, err := nats.Connect(url, nats.Timeout(rig.StartTimeout))
	if err != nil {
		return nil, err
	}
	defer nc.Close()
	js, err := jetstream.New(nc, jetstream.WithPublishAsyncMaxPending(512))
	if err != nil {
		return nil, err
	}
	if err := createStreams(ctx, url, compression, names...); err != nil {
		return nil, err
	}
	streams, counts := map[string]*streamTemplate{}, map[string]int{}
	for _, name := range names {
		s := &streamTemplate{
			name: name, messages: map[uint64]*expected{}, removed: map[uint64]bool{}, consumers: map[string]uint64{},
			config: configOf(name, compression),
		}
		streams[name], counts[name] = s, sizes[name]
	}
	r := rand.New(rand.NewPCG(1, 2))
	// Interleave the streams, so that every part of the log has records of all.
	for n := 1; len(counts) > 0; n++ {
		for _, name := range names {
			times := 1
			if name == packed {
				times = 2
			}
			for range times {
				if counts[name] == 0 {
					delete(counts, name)
					continue
				}
				s := streams[name]
				counts[name]--
				s.last++
				size := 40 + r.IntN(300)
				subject := fmt.Sprintf("%s.%d", name, r.IntN(50))
				switch name {
				case large:
					size = 5<<10 + r.IntN(145<<10)
				case values:
					subject = fmt.Sprintf("%s.%d", name, r.IntN(200))
				}
				m := &nats.Msg{Subject: subject, Header: nats.Header{}, Data: body(name, int(s.last), size)}
				if r.IntN(2) == 0 {
					m.Header.Set("Reading", strconv.Itoa(n))
				}
				e := &expected{stream: name, seq: s.last, subject: subject, sum: rig.SumOf(subject, m.Header, m.Data), size: len(m.Data)}
				if name == values {
					for seq, old := range s.messages {
						if old.subject == subject {
							delete(s.messages, seq)
							s.removed[seq] = true
						}
					}
				}
				s.messages[e.seq] = e
				if _, err := js.PublishMsgAsync(m, jetstream.WithStallWait(30*time.Second)); err != nil {
					return nil, err
				}
			}
		}
	}
	select {
	case <-js.PublishAsyncComplete():
	case <-ctx.Done():
		return nil, ctx.Err()
	}
	for _, name := range names {
		st, err := js.Stream(ctx, name)
		if err != nil {
			return nil, err
		}
		s := streams[name]
		if info := st.CachedInfo().State; info.LastSeq != s.last || int(info.Msgs) != len(s.messages) {
			return nil, fmt.Errorf("stream %s holds %d messages up to %d, want %d up to %d", name, info.Msgs, info.LastSeq, len(s.messages), s.last)
		}
		switch name {
		case packed:
			for seq := uint64(7); seq < s.last; seq += 41 {
				if err := st.DeleteMsg(ctx, seq); err != nil {
					return nil, err
				}
				delete(s.messages, seq)
				s.removed[seq] = true
			}
		case work:
			for _, c := range []string{"half", "none"} {
				cons, err := st.CreateConsumer(ctx, jetstream.ConsumerConfig{Durable: c, AckPolicy: jetstream.AckExplicitPolicy, MaxAckPending: 5000, AckWait: time.Hour})
				if err != nil {
					return nil, err
				}
				s.consumers[c] = 0
				if c == "none" {
					continue
				}
				batch, err := cons.Fetch(int(s.last) / 2)
				if err != nil {
					return nil, err
				}
				for m := range batch.Messages() {
					if err := m.DoubleAck(ctx); err != nil {
						return nil, err
					}
					s.consumers[c]++
				}
				if err := batch.Error(); err != nil || s.consumers[c] != s.last/2 {
					return nil, fmt.Errorf("consumer %s: %d messages fetched: %w", c, s.consumers[c], err)
				}
			}
		}
	}
	return streams, nil
}

// copyTree copies the directory from to the path to, without sockets.
func copyTree(from, to string) error {
	if err := os.RemoveAll(to); err != nil {
		return err
	}
	return filepath.WalkDir(from, func(path string, d fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		rel, err := filepath.Rel(from, path)
		if err != nil {
			return err
		}
		target := filepath.Join(to, rel)
		switch {
		case d.IsDir():
			return os.MkdirAll(target, 0o700)
		case !d.Type().IsRegular():
			return nil
		}
		return copyFile(path, target)
	})
}

// copyFile copies a file and preserves its holes: preallocated space that was never written stays
// unwritten.
func copyFile(from, to string) error {
	in, err := os.Open(from)
	if err != nil {
		return err
	}
	defer in.Close()
	out, err := os.OpenFile(to, os.O_WRONLY|os.O_CREATE|os.O_TRUNC, 0o600)
	if err != nil {
		return err
	}
	buf, zero := make([]byte, 64<<10), make([]byte, 64<<10)
	size := int64(0)
	for err == nil {
		var n int
		n, err = io.ReadFull(in, buf)
		if n > 0 && !bytes.Equal(buf[:n], zero[:n]) {
			if _, werr := out.WriteAt(buf[:n], size); werr != nil {
				err = werr
			}
		}
		size += int64(n)
	}
	if err == io.EOF || err == io.ErrUnexpectedEOF {
		err = out.Truncate(size)
	}
	return errors.Join(err, out.Close())
}
