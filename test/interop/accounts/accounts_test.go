// Package accounts compares sharing between accounts with nats-server. For random exports, imports
// and mappings, both must accept the same configurations. Random histories of subscriptions,
// publishes and requests must deliver the same messages to the same clients.
package accounts

import (
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/internal/config"
	"petiole/node"
)

var (
	histories = flag.Int("histories", 60, "random histories to try")
	seed      = flag.Uint64("seed", 1, "of the first of them")
)

func TestHistories(t *testing.T) {
	refused := 0
	for s := *seed; s < *seed+uint64(*histories); s++ {
		g := generator{rand.New(rand.NewPCG(s, 1))}
		texts := []string{g.config(), g.config()}
		if g.IntN(3) > 0 {
			texts = texts[:1]
		}
		if both, ok := newWorlds(t, s, texts[0]); ok {
			both.live(t, g, s, texts)
			both.close()
		} else {
			refused++
		}
	}
	if refused > *histories*2/3 {
		t.Errorf("%d of %d configurations are refused: too many to learn from", refused, *histories)
	}
}

type generator struct{ *rand.Rand }

func (g generator) one(of ...string) string { return of[g.IntN(len(of))] }

var names = []string{"A", "B", "C"}

// config generates accounts with exports and imports, most of them valid.
func (g generator) config() string {
	type export struct{ account, kind, subject string }
	var exports []export
	blocks := make(map[string]*strings.Builder)
	for _, name := range names {
		b := &strings.Builder{}
		blocks[name] = b
		fmt.Fprintf(b, "users: [ { user: %s, password: p } ]\n", name)
		if g.IntN(4) == 0 {
			b.WriteString(g.one("mappings { s.1: s.2 }\n", "mappings { q.1: q.2 }\n", `mappings { "t.*": "u.$1" }`+"\n"))
		}
		b.WriteString("exports: [\n")
		for i, first := range []string{"s", "t", "q", "r"} { // the first two prefixes are for stream exports, the other two for service exports
			if g.IntN(3) == 0 {
				continue
			}
			e := export{name, []string{"stream", "service"}[i/2], first + g.one("", ".1", ".*", ".>", ".*.*", ".*.x")}
			limit := ""
			if g.IntN(5) == 0 {
				limit = ", accounts: [ " + g.one(names...) + " ]"
			}
			exports = append(exports, e)
			fmt.Fprintf(b, "{ %s: %q%s }\n", e.kind, e.subject, limit)
		}
		b.WriteString("]\n")
	}
	for _, name := range names {
		b := blocks[name]
		b.WriteString("imports: [\n")
		for range g.IntN(4) {
			if len(exports) == 0 {
				break
			}
			e := exports[g.IntN(len(exports))]
			if e.account == name {
				continue
			}
			subj, to := e.subject, ""
			if g.IntN(4) == 0 {
				subj = strings.Replace(subj, "*", g.one("1", "2"), 1)
			}
			switch g.IntN(4) {
			case 0:
				to = fmt.Sprintf(", to: %q", g.one("m", "s", "q")+"."+subj)
			case 1:
				to = fmt.Sprintf(", to: %q", g.one("m", "m.*", "m.$1", "m.$2.$1", "m.>", "s.1", "q.*"))
				if !strings.ContainsAny(subj, "*>") {
					to = ", to: m.1" // avoid references to wildcards that the subject lacks, because Petiole refuses those and nats-server does not
				}
			case 2:
				if e.kind == "stream" {
					to = ", prefix: " + g.one("p", "p.p", "s")
				}
			}
			fmt.Fprintf(b, "{ %s: { account: %s, subject: %q }%s }\n", e.kind, e.account, subj, to)
		}
		b.WriteString("]\n")
	}
	text := "accounts {\n"
	for _, name := range names {
		text += name + " {\n" + blocks[name].String() + "}\n"
	}
	return text + "}\n"
}

func (g generator) subject() string {
	return g.one("s", "t", "q", "r", "m", "p") + g.one("", ".1", ".2", ".x", ".1.x", ".s.1", ".q.1", ".t.1", ".p.s.1", ".2.1", ".1.2")
}

func (g generator) pattern() string {
	return g.one(">", "*", "*.*", "*.>", "*.*.*", "m.>", "p.>", "s.*", "q.*", "*.1") + ""
}

// worlds holds Petiole and nats-server, both started with the same configuration.
type worlds struct {
	nats   *natsServer
	node   *node.Node
	theirs *world
	ours   *world
}

// newWorlds starts both servers, unless both refuse the configuration.
func newWorlds(t *testing.T, seed uint64, text string) (*worlds, bool) {
	t.Helper()
	file, cfg, ok := load(t, seed, text)
	if !ok {
		return nil, false
	}
	w := &worlds{nats: runNATS(t, file)}
	var err error
	if w.node, err = node.Start(node.Program{Program: config.Edge}, cfg, slog.New(slog.DiscardHandler)); err != nil {
		t.Fatal(err)
	}
	w.theirs, w.ours = newWorld(t, w.nats.url), newWorld(t, w.node.Broker.ClientURL())
	return w, true
}

// acceptedHereOnly matches nats-server's errors for configurations that Petiole accepts on purpose:
// a stream imported under two subjects, and an import cycle that no message can follow.
var acceptedHereOnly = regexp.MustCompile("stream import already exists|import forms a cycle")

// load parses the configuration with both programs. They must agree on whether it is valid.
func load(t *testing.T, seed uint64, text string) (file string, _ *config.Config, ok bool) {
	t.Helper()
	path := filepath.Join(t.TempDir(), "x.conf")
	if err := os.WriteFile(path, []byte("listen: \"127.0.0.1:-1\"\n"+text), 0o600); err != nil {
		t.Fatal(err)
	}
	theirs := checkWithNATS(t, path)
	cfg, ours := config.Load(path, config.Edge)
	if theirs != nil && ours == nil && acceptedHereOnly.MatchString(theirs.Error()) {
		return "", nil, false
	}
	if (theirs == nil) != (ours == nil) {
		t.Fatalf("seed %d: nats-server says %v, Petiole %v, of\n%s", seed, theirs, ours, text)
	}
	if ours != nil {
		return "", nil, false
	}
	return path, cfg, true
}

func (w *worlds) close() {
	for _, world := range []*world{w.theirs, w.ours} {
		for _, nc := range world.conns {
			nc.Close()
		}
	}
	w.nats.Kill()
	_ = w.node.Stop()
}

// live runs the same operations on both servers and compares the deliveries.
func (w *worlds) live(t *testing.T, g generator, seed uint64, texts []string) {
	var past []string
	for step := range 40 {
		var op func(*world) []string
		what := ""
		nc := g.IntN(len(names))
		switch n := g.IntN(10); {
		case step == 20 && len(texts) > 1:
			file, cfg, ok := load(t, seed, texts[1])
			if !ok {
				continue
			}
			what = "reload:\n" + texts[1]
			w.nats.reload(t, file)
			cfg.Port = w.node.Config().Port
			if _, err := w.node.Reload(cfg); err != nil {
				t.Fatal(err)
			}
			op = (*world).settle
		case n < 4:
			subj, queue, serves := g.pattern(), "", g.IntN(2) == 0
			if g.IntN(3) == 0 {
				subj = g.subject()
			}
			if g.IntN(4) == 0 {
				queue, serves = "workers"+names[nc], false // queue subscribers do not respond, because the two servers may deliver a request to different members
			}
			what = fmt.Sprintf("%s: SUB %s %s, serves %v", names[nc], subj, queue, serves)
			op = func(w *world) []string { return w.subscribe(nc, subj, queue, serves) }
		case n < 7:
			subj := g.subject()
			what = fmt.Sprintf("%s: PUB %s", names[nc], subj)
			op = func(w *world) []string { return w.publish(nc, subj, "") }
		default:
			subj := g.subject()
			what = fmt.Sprintf("%s: REQ %s", names[nc], subj)
			op = func(w *world) []string { return w.publish(nc, subj, fmt.Sprint("inbox.", names[nc], ".", step)) }
		}
		past = append(past, what)
		theirs, ours := op(w.theirs), op(w.ours)
		if !slices.Equal(theirs, ours) {
			t.Errorf("seed %d:\n%s\n%s\nnats-server:\n  %s\nPetiole:\n  %s", seed, texts[0],
				strings.Join(past, "\n"), strings.Join(theirs, "\n  "), strings.Join(ours, "\n  "))
			return
		}
	}
}

// world holds one client for each account of a server.
type world struct {
	t     *testing.T
	conns []*nats.Conn
	subs  []*sub
}

type sub struct {
	*nats.Subscription
	client int
	label  string
	serves bool
}

func newWorld(t *testing.T, url string) *world {
	t.Helper()
	w := &world{t: t}
	for i, name := range names {
		nc, err := nats.Connect(url, nats.UserInfo(name, "p"), nats.Name(name), nats.Timeout(time.Minute))
		if err != nil {
			t.Fatal(err)
		}
		w.conns = append(w.conns, nc)
		w.subscribe(i, "inbox."+name+".>", "", false)
	}
	return w
}

func (w *world) subscribe(client int, subj, queue string, serves bool) []string {
	s, err := w.conns[client].QueueSubscribeSync(subj, queue)
	if err != nil {
		w.t.Fatal(err)
	}
	label := fmt.Sprint(names[client], " #", len(w.subs))
	if queue != "" {
		label = queue // record the queue group instead of the subscriber, because any member may get the message
	}
	w.subs = append(w.subs, &sub{s, client, label, serves})
	return w.settle()
}

func (w *world) publish(client int, subj, reply string) []string {
	if err := w.conns[client].PublishMsg(&nats.Msg{Subject: subj, Reply: reply, Data: []byte("x")}); err != nil {
		w.t.Fatal(err)
	}
	return w.settle()
}

// settle runs the responders until no more messages arrive, and returns what each client received.
func (w *world) settle() (got []string) {
	for again := true; again; {
		again = false
		for range 2 { // flush all clients twice, so that each also receives what the clients after it in the list have sent
			for _, nc := range w.conns {
				if err := nc.Flush(); err != nil {
					w.t.Fatal(err)
				}
			}
		}
		for _, s := range w.subs {
			for n, _, _ := s.Pending(); n > 0; n-- {
				m, err := s.NextMsg(time.Second)
				if errors.Is(err, nats.ErrNoResponders) {
					got = append(got, names[s.client]+": no responders")
					continue
				}
				if err != nil {
					w.t.Fatal(err)
				}
				got = append(got, s.describe(m))
				if s.serves && m.Reply != "" && len(m.Data) == 1 {
					again = true
					_ = w.conns[s.client].Publish(m.Reply, []byte("answer of "+s.label))
				}
			}
		}
	}
	slices.Sort(got)
	return got
}

func (s *sub) describe(m *nats.Msg) string {
	reply := m.Reply
	if strings.HasPrefix(reply, "_R_.") {
		reply = "_R_"
	}
	subj := m.Subject
	if strings.HasPrefix(subj, "_R_.") {
		subj = "_R_"
	}
	var who struct{ Acc, Svc string }
	_ = json.Unmarshal([]byte(m.Header.Get("Nats-Request-Info")), &who)
	return fmt.Sprintf("%s: %s reply %q %q %s%v", s.label, subj, reply, m.Data, m.Header.Get("Status"), who)
}
