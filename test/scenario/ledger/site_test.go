package ledger

import (
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/hub/fleet/registry"
	"petiole/internal/fleet"
	"petiole/internal/fleet/plan"
	"petiole/internal/jetstream"
	"petiole/internal/jetstream/api"
	"petiole/internal/testkit/transfertest"
	"petiole/node/uplink"
	"petiole/storage"
	"petiole/sync/link"
	"petiole/sync/transfer"
	"petiole/test/scenario"
)

// failure wraps an error that aborts the simulation of one seed.
type failure struct{ error }

func failf(format string, args ...any) { panic(failure{fmt.Errorf(format, args...)}) }

func check(err error) {
	if err != nil {
		panic(failure{err})
	}
}

func must[T any](v T, err error) T {
	check(err)
	return v
}

const (
	// hubMaxMsg is the max_msg_size of the hub's streams.
	hubMaxMsg = 100
	// video is a live subject that uses up the monthly budget.
	video = "video"
)

// node is a machine with a client.
type node struct {
	*scenario.Machine
	conn *nats.Conn // see client
	// damaged holds the streams of the messages that damage has destroyed, by the messages' numbers.
	damaged map[int]string
}

// Dial implements [nats.CustomDialer].
func (n *node) Dial(_, _ string) (net.Conn, error) { return n.Machine.Dial(nats.DefaultPort) }

// client returns a connection to the running program.
func (n *node) client() *nats.Conn {
	if synctest.Wait(); n.conn == nil || n.conn.IsClosed() {
		n.hangUp()
		n.conn = must(nats.Connect(n.Name, nats.SetCustomDialer(n), nats.SkipHostLookup(), nats.NoReconnect()))
	}
	return n.conn
}

func (n *node) hangUp() {
	if n.conn != nil {
		n.conn.Close()
	}
}

// ask sends a request that must succeed.
func (n *node) ask(subject string, data []byte) {
	check(transfertest.Ask(n.client(), subject, data, new(json.RawMessage)))
}

func (n *node) create(cfg api.StreamConfig) {
	n.ask("$JS.API.STREAM.CREATE."+cfg.Name, must(json.Marshal(&cfg)))
}

// stream and streams let the test look into the store. It changes streams only through the client.
func (n *node) stream(name string) (*jetstream.Stream, bool) { return n.Node().Engine.Stream(name) }

func (n *node) streams() []*jetstream.Stream { return n.Node().Engine.Streams() }

// messages calls fn for each message in the node's streams, with the stream's name and the number
// in the message's payload. It includes damaged messages, because the edge cannot know of them.
func (n *node) messages(fn func(stream string, id int)) {
	for id, stream := range n.damaged {
		fn(stream, id)
	}
	for _, st := range n.streams() {
		if st.SharedConfig().IsFleetBucket() {
			continue
		}
		check(st.Range(1, func(m storage.Message) bool {
			fn(st.Name(), idOf(m.Data))
			return true
		}))
	}
}

// shop is an invited edge with its hub.
type shop struct {
	*scenario.Site
	hub, edge node
	opened    time.Time
	isCut     bool
	blocked   bool // the hub accepts the edge's connection, but refuses its exports

	// These go into the edge's configuration file.
	maxStore int64
	exports  []transfer.Export
	pause    pause
}

// pause is what keeps the edge's exports from sending.
type pause uint8

const (
	notPaused pause = iota
	byBudget
	bySchedule
)

// script runs test on a shop that it must open.
func script(t *testing.T, seed uint64, test func(*testing.T, *run)) {
	scenario.Run(t, seed, func(s *scenario.Site) {
		s.Net.SetDelay(0) // the model does not know of messages that are on the line
		sh := &shop{Site: s, hub: node{Machine: s.Hubs("", "hub")[0], damaged: map[int]string{}}, edge: node{Machine: s.AddEdge("shop")}}
		defer sh.hub.hangUp()
		defer sh.edge.hangUp()
		test(s.T, &run{shop: sh, rng: rand.New(rand.NewPCG(seed, 1)), model: newModel()})
		sh.edge.Stop()
		sh.hub.Stop()
	})
}

// targets are the streams that the edge may fill at the hub.
var targets = []string{"A", "B", "C", "M", "R", "V", "X", "ALL"}

// open starts the edge with these exports, and lets it join the hub.
func (s *shop) open(exports ...transfer.Export) {
	s.exports, s.opened = exports, time.Now()
	s.startEdge()
	check(s.edge.Join(must(s.hub.Invite(s.edge.Name, registry.Rights{
		Streams: targets,
		Extra:   plan.Rights{Read: []plan.Import{{Stream: "P"}, {Stream: "Q"}, {Stream: "ALL"}}, Publish: plan.Permission{Allow: []string{video}}},
	}))))
	synctest.Wait()
}

// configureEdge writes the edge's configuration file.
func (s *shop) configureEdge() {
	var text strings.Builder
	text.WriteString("exports: [\n")
	for _, x := range s.exports {
		if x.Stream != "" {
			fmt.Fprintf(&text, "{ stream: %q", x.Stream)
		} else {
			fmt.Fprintf(&text, "{ subjects: %s", must(json.Marshal(x.Subjects)))
		}
		if x.Keep != "" {
			fmt.Fprintf(&text, `, keep: "%v"`, x.Keep)
		}
		if x.OnFull != "" {
			fmt.Fprintf(&text, ", on_full: %s", x.OnFull)
		}
		if s.pause == bySchedule {
			text.WriteString(`, schedule: "` + s.opened.Add(11*time.Hour).Format("15:04-") + s.opened.Add(12*time.Hour).Format("15:04") + `"`)
		}
		fmt.Fprintf(&text, ", to: %q }\n", x.To)
	}
	// Frequent pings carry the reports sooner, and each simulated second costs a little real time.
	text.WriteString("]\nlink {\ncarrier: quic\nkeepalive: \"2s\"\n")
	if s.pause == byBudget {
		text.WriteString("monthly: 1MB\n}\nlive: [{ up: " + video + " }]")
	} else {
		text.WriteString("}")
	}
	limit := ""
	if s.maxStore > 0 {
		limit = fmt.Sprint("max_file: ", s.maxStore)
	}
	s.edge.Configure(text.String(), limit)
}

func (s *shop) reload() {
	s.configureEdge()
	check(s.edge.Reload())
	synctest.Wait()
}

// relink reloads the edge's configuration, and restarts its link even if nothing has changed.
func (s *shop) relink() {
	check(s.edge.Do(uplink.LinkCommand, nil, &uplink.LinkResult{}))
	synctest.Wait()
}

// startEdge starts the edge with the application's streams.
func (s *shop) startEdge() {
	s.configureEdge()
	s.edge.Start()
	s.createStreams()
	synctest.Wait()
}

// createStreams creates those of the application's streams that are missing.
func (s *shop) createStreams() {
	for _, cfg := range []api.StreamConfig{
		{Name: "APP", Subjects: []string{"x", "y"}, MaxMsgs: 8},
		{Name: "RING", Subjects: []string{"r"}, MaxMsgs: 6},
		{Name: "VALUES", Subjects: []string{"k", "l"}, MaxMsgsPer: 1},
		{Name: "ORIGIN", Subjects: []string{"m", "n"}},
		{Name: "COPY", Mirror: &api.StreamSource{Name: "ORIGIN", FilterSubject: "m"}},
	} {
		if _, exists := s.edge.stream(cfg.Name); !exists {
			s.edge.create(cfg)
		}
	}
}

// limitHubStreams sets max_msg_size on the streams that the hub has created for exports.
func (s *shop) limitHubStreams() {
	for _, st := range s.hub.streams() {
		if cfg := st.Config(); slices.Contains(targets, cfg.Name) && cfg.MaxMsgSize != hubMaxMsg {
			cfg.MaxMsgSize = hubMaxMsg
			s.hub.ask("$JS.API.STREAM.UPDATE."+cfg.Name, must(json.Marshal(&cfg)))
		}
	}
}

// setRights grants the edge its streams at the hub, or revokes them while blocked is set.
func (s *shop) setRights() {
	err := s.hub.Set(s.edge.Name, registry.Edit{Entries: registry.Rights{Streams: targets}, Remove: s.blocked})
	if err != nil && !strings.Contains(err.Error(), "nothing is removed") {
		check(err)
	}
}

// useUpBudget sends live messages until the monthly budget stops the exports. It reports whether it
// does, which may need the link.
func (s *shop) useUpBudget() bool {
	if s.status().Budget.StopsBulk() {
		return true
	}
	if !s.connected() {
		return false
	}
	viewer := must(s.hub.client().SubscribeSync(video))
	time.Sleep(time.Second) // the edge learns of the subscriber
	frame := make([]byte, 50_000)
	for range 100 {
		_, _ = rand.NewChaCha8([32]byte{}).Read(frame) // it never fails
		check(s.edge.client().Publish(video, frame))
		must(viewer.NextMsg(time.Minute))
		if s.status().Budget.StopsBulk() {
			check(viewer.Unsubscribe())
			return true
		}
	}
	failf("the budget lasts: %+v", s.status().Budget)
	return false
}

func (s *shop) killEdge() {
	synctest.Wait()
	s.edge.Kill()
	s.startEdge()
}

func (s *shop) killHub() {
	synctest.Wait()
	s.hub.Kill()
	s.hub.Start()
}

func (s *shop) cut(on bool) {
	if s.isCut = on; on {
		s.Cut(s.edge.Machine, s.hub.Machine)
	} else {
		s.Net.Heal()
	}
}

func (s *shop) connected() bool { return !s.isCut }

// flowing reports whether messages reach the hub, and its acknowledgements reach the edge.
func (s *shop) flowing() bool { return s.accepted() && s.pause == notPaused }

// accepted reports whether the hub accepts the edge's offers.
func (s *shop) accepted() bool { return s.connected() && !s.blocked }

// status returns what `edge status` says about the link.
func (s *shop) status() *link.EdgeStatus { return must(s.edge.Status()).Hub }

// page returns the edge as its page and its metrics show it.
func (s *shop) page() fleet.Edge {
	report, _ := s.edge.Node().Fleet()
	return report.Edges[0]
}

// settle waits until the link is as connected as the simulated network and the hub allow, and until
// the edge has sent and reported everything that it can. It returns the link's status.
func (s *shop) settle() *link.EdgeStatus {
	const (
		tries = 30
		// reported is how long the edge may take to report its counts. It detects a backlog after 2
		// s, and reports a small change only with its next ping.
		reported = 7 * time.Second
	)
	var st *link.EdgeStatus
	settled := func() bool {
		synctest.Wait()
		st = s.status()
		return st.Connected == s.connected() && (!st.Connected || len(must(s.hub.Status()).Edges.Edges) > 0) &&
			!slices.ContainsFunc(st.Exports, func(x transfer.ExportStatus) bool {
				return !x.Retired && (x.Active != s.accepted() || s.flowing() && x.LagMsgs > 0)
			})
	}
	for try := range tries {
		if !settled() {
			time.Sleep(time.Second << min(try, 2))
			continue
		}
		if s.connected() {
			time.Sleep(reported)
		} else {
			time.Sleep(time.Second) // wait until the edge has saved its ledger
		}
		if settled() {
			return st
		}
	}
	failf("the link does not settle: %+v", st)
	return nil
}
