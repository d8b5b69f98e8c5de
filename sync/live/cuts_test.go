package live

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/nats-io/nats.go"

	"petiole/internal/testkit/testwait"
)

var seeds = flag.Uint64("seeds", 1, "how many schedules of cuts TestCuts tries")

// workload records what became of the requests sent in one direction over the link.
type workload struct {
	mu       sync.Mutex
	requests []request
}

type request struct {
	sent                      time.Time
	served, answered, refused int
}

// update changes the request with that number.
func (f *workload) update(number string, change func(*request)) {
	i, _ := strconv.Atoi(number)
	f.mu.Lock()
	defer f.mu.Unlock()
	change(&f.requests[i])
}

// run sends the requests from one client and answers them with the other. Every second request goes
// to a queue group.
func (f *workload) run(from, to client, sendAs, serveAs string, pause time.Duration) {
	for _, queue := range []string{"", "group"} {
		_, err := to.QueueSubscribe(serveAs+queue, queue, func(m *nats.Msg) {
			f.update(string(m.Data), func(q *request) { q.served++ })
			from.r.must(m.Respond(m.Data))
		})
		from.r.must(err)
	}
	_, err := from.Subscribe("inbox.*", func(m *nats.Msg) {
		f.update(m.Subject[len("inbox."):], func(q *request) {
			if m.Header.Get("Status") == "503" {
				q.refused++
			} else {
				q.answered++
			}
		})
	})
	from.r.must(err)
	settle()
	for i := range f.requests {
		number := strconv.Itoa(i)
		f.update(number, func(q *request) { q.sent = time.Now() })
		from.r.must(from.PublishRequest(sendAs+[]string{"", "group"}[i%2], "inbox."+number, []byte(number)))
		time.Sleep(pause)
	}
}

// While the network fails repeatedly and the edge moves between hub nodes, no request is served
// twice and none is lost without being accounted for.
func TestCuts(t *testing.T) {
	for seed := range *seeds {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			simulate(t, func(t *testing.T, r *rig) { runCuts(t, r, rand.New(rand.NewPCG(seed, 0))) })
		})
	}
}

func runCuts(t *testing.T, r *rig, random *rand.Rand) {
	requests, cuts := 1000, 50
	if testing.Short() {
		requests, cuts = 200, 10
	}
	const (
		period = 30 * time.Second // time from the start of one network outage to the start of the next
		pause  = period / 20
		// detection is the longest time from a network cut until the link notices that its peer
		// does not answer. Later requests get "no responders".
		detection = pause + 3*time.Second
	)
	r.hub(2)
	e := r.shop("s1")
	shop, hub := r.client(e.broker), r.client(r.nodes[0].broker)
	up, down := &workload{requests: make([]request, requests)}, &workload{requests: make([]request, requests)}
	var wg sync.WaitGroup
	wg.Go(func() { up.run(shop, hub, "alarm.x", "s1.alarm.x", pause) })
	wg.Go(func() { down.run(hub, shop, "s1.cmd.x", "cmd.x", pause) })

	var fatal []time.Time // start times of the outages that ended a connection
	moves, start := 0, time.Now()
	for i := range cuts {
		time.Sleep(time.Until(start.Add(time.Duration(i)*period + time.Second + time.Duration(random.Int64N(int64(2*time.Second))))))
		before, began := e.link.Status(), time.Now()
		if !before.Connected {
			t.Fatalf("no link before cut %d: %s", i, before.LastError)
		}
		r.net.SetBlackhole(true)
		node := r.nodes[slices.IndexFunc(r.nodes, func(n *hubNode) bool { return before.URL == "quic://"+n.addr })]
		if i%3 == 0 { // stop the node's listener during the outage, so that the edge is not told
			r.must(node.link.Close())
		}
		time.Sleep(time.Second + time.Duration(random.Int64N(int64(19*time.Second))))
		r.net.SetBlackhole(false)
		testwait.Until(t, "the link", func() bool {
			st := e.link.Status()
			return st.Connected && (i%3 != 0 || st.Connects > before.Connects)
		})
		time.Sleep(3 * time.Second)
		if i%3 == 0 {
			r.listen(node, true)
		}
		if after := e.link.Status(); after.Connects > before.Connects {
			if fatal = append(fatal, began); after.URL != before.URL {
				moves++
			}
		}
	}
	wg.Wait()
	settle()

	counted := 0
	for _, c := range []Counters{e.live.Status().Counters, r.nodes[0].live.Totals(), r.nodes[1].live.Totals()} {
		counted += int(c.Dropped + c.NoReceiver)
	}
	var vanished []string
	for name, f := range map[string]*workload{"up": up, "down": down} {
		var answered, refused, lost int
		f.mu.Lock()
		for i, q := range f.requests {
			switch answered, refused = answered+q.answered, refused+q.refused; {
			case q.served+q.refused > 1, q.answered > q.served:
				t.Errorf("request %d %s: %+v", i, name, q)
			case q.answered+q.refused == 1:
			case slices.ContainsFunc(fatal, func(cut time.Time) bool { return q.sent.After(cut.Add(-3*delay)) && q.sent.Before(cut.Add(detection)) }):
				lost++
			default:
				vanished = append(vanished, fmt.Sprint(name, " at ", q.sent.Sub(start)))
			}
		}
		f.mu.Unlock()
		t.Logf("%s: %d answered, %d without responders, %d under way when a connection ended", name, answered, refused, lost)
		if answered < requests/2 || refused == 0 {
			t.Errorf("%s: %d answered, %d without responders", name, answered, refused)
		}
	}
	if len(vanished) > counted {
		t.Errorf("%d messages are counted as dropped, and these have vanished: %v", counted, vanished)
	}
	if moves < cuts/3 || len(fatal) == cuts {
		t.Errorf("%d of %d cuts ended a connection, and %d changed the node", len(fatal), cuts, moves)
	}
}
