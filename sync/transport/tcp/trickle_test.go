package tcp

import (
	"io"
	"testing"
	"time"

	"petiole/sync/transport"
)

// exchange is a connection on which the edge sends messages, and the hub answers on the control lane.
type exchange struct {
	*rig
	edge, hub     transport.Conn
	up, answers   io.Writer
	got, answered io.Reader
}

func (r *rig) exchange() *exchange {
	x := &exchange{rig: r}
	x.edge, x.hub = r.pair()
	x.up, x.got = r.lane(x.edge, x.hub)
	var err error
	x.answers, err = x.hub.OpenControl()
	r.check(err)
	x.answered, err = x.edge.OpenControl()
	r.check(err)
	for range 5 { // both ends measure the first round trip
		x.sell(1)
	}
	return x
}

func (x *exchange) pass(w io.Writer, r io.Reader, size int) {
	x.Helper()
	_, err := w.Write(make([]byte, size))
	x.check(err)
	_, err = io.ReadFull(r, make([]byte, size))
	x.check(err)
}

// sell passes a message and its answer, and pauses.
func (x *exchange) sell(size int) {
	x.pass(x.up, x.got, size)
	time.Sleep(time.Millisecond) // the hub's sync
	x.pass(x.answers, x.answered, 10)
	time.Sleep(2 * time.Second)
}

func TestLoneMessageTakesOneRecordEachWay(t *testing.T) {
	simulate(t, func(r *rig) {
		const sales, pongs = 100, 1
		x := r.exchange()
		edge, hub := &x.edge.(*conn).wire.packets, &x.hub.(*conn).wire.packets
		up, down := edge.Load(), hub.Load()
		for range sales {
			x.sell(70)
		}
		if up, down = edge.Load()-up, hub.Load()-down; up != sales+pongs || down != sales+pongs {
			r.Errorf("%d records up and %d down, want %d each", up, down, sales+pongs)
		}
	})
}

// Each end hears of its peer after any write but the hub's answer.
func TestOnlyAnswersGoUnacknowledged(t *testing.T) {
	simulate(t, func(r *rig) {
		x := r.exchange()
		acknowledged := func(what string, from transport.Conn, w io.Writer, rd io.Reader) {
			before := from.Stats().Arrivals
			x.pass(w, rd, 1)
			if time.Sleep(ackDelay + 2*delay); from.Stats().Arrivals == before {
				r.Errorf("no acknowledgement for %s", what)
			}
		}
		acknowledged("the hub's control frame after a pause", x.hub, x.answers, x.answered)
		acknowledged("the edge's message", x.edge, x.up, x.got)
		down, arrived := r.lane(x.hub, x.edge)
		x.pass(x.up, x.got, 1)
		acknowledged("the hub's message after the edge's", x.hub, down, arrived)
		acknowledged("the edge's control frame after the hub's message", x.edge, x.answered.(io.Writer), x.answers.(io.Reader))
	})
}

func TestRoundTripFollowsTheLine(t *testing.T) {
	for size, within := range map[int]time.Duration{measureBytes: 2 * measureEvery, 1: measureAnyway + measureEvery} {
		simulate(t, func(r *rig) {
			x := r.exchange()
			r.net.SetDelay(5 * delay)
			for began := time.Now(); time.Since(began) < within; {
				x.sell(size)
			}
			if edge, hub := x.edge.Stats().RTT, x.hub.Stats().RTT; min(edge, hub) < 6*delay {
				r.Errorf("messages of %d bytes: round trips %v and %v", size, edge, hub)
			}
		})
	}
}
