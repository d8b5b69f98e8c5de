package link

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"petiole/internal/base/retry"
)

// The handshake queue protects the hub, but the edges in it keep sending: they repeat packets, knock and
// try TCP. That cost grows with the square of their number. So the hub gives each linked edge its own
// turn: a time for which it stays silent when the hub has shut down, or is crowded on its return. An
// edge that returns alone does not wait.

// topicTurn is the notice by which the hub gives an edge its turn, as milliseconds in decimal.
const topicTurn = "turn"

const (
	turnLength = 5 * time.Millisecond // a link's start costs a slow core 3 ms; a hub that falls behind needs longer
	latestTurn = 30 * time.Second     // later turns begin again at zero
)

// clusterTurns is how many times as long a cluster's turns are. Each of its nodes numbers its own edges, and each start
// loads all of them.
const clusterTurns = 3

// turns numbers the linked edges of a hub. It reuses the numbers of those that have left.
type turns struct {
	next int
	free []int
}

func (t *turns) take() (turn int) {
	if n := len(t.free); n > 0 {
		turn, t.free = t.free[n-1], t.free[:n-1]
		return turn
	}
	t.next++
	return t.next - 1
}

func (t *turns) release(turn int) { t.free = append(t.free, turn) }

// announceTurn tells the edge its turn. The first turn needs no notice.
func (c *edgeConn) announceTurn() {
	wait := time.Duration(c.turn) * turnLength
	if c.h.conf.Clustered {
		wait *= clusterTurns
	}
	wait %= latestTurn
	if wait > 0 {
		c.Notify(topicTurn, strconv.AppendInt(nil, wait.Milliseconds(), 10))
	}
}

func (e *Edge) learnTurn(data []byte) {
	if ms, err := strconv.ParseUint(string(data), 10, 32); err == nil {
		e.turn.Store(int64(min(time.Duration(ms)*time.Millisecond, latestTurn)))
	}
}

// searchTurns is about what the search for a better node and the move cost, in starts of a link.
const searchTurns = 4

// turnToSearch returns how long an obstacle must last before the edge looks for a better node. All edges of a node find
// the same obstacles. A short one then sends few of them away, and a lasting one sends them one after another.
func (e *Edge) turnToSearch() time.Duration {
	return min(searchTurns*time.Duration(e.turn.Load()), latestTurn)
}

// errCrowded ends an attempt of an edge that has to wait for its turn.
var errCrowded = errors.New("many edges are connecting to the hub")

// connect tries the hub until it has a connection; it fails only when ctx ends. It yields to a crowd once
// at most. turnAt is when the edge's turn comes after the hub's shutdown, or zero.
func (e *Edge) connect(ctx context.Context, turnAt time.Time) (*dialed, error) {
	precedenceFor := min(time.Duration(e.turn.Load()), e.conf.Timing.Attempt)
	a := e.runRounds(ctx, nil, precedenceFor)
	wait := time.Duration(e.turn.Swap(0))
	if !turnAt.IsZero() {
		// The turns have spread the edges already. Only those that came since can have gathered.
		wait = min(wait, 2*time.Since(turnAt).Round(time.Millisecond))
	}
	if errors.Is(a.err, errCrowded) {
		e.fail(failureUnreachable, "hub is crowded", a.t.url, fmt.Errorf("many edges are connecting to %s; this edge waits %v for its turn", a.t.url, wait))
		if !retry.Sleep(ctx, wait) {
			return nil, ctx.Err()
		}
		a = e.runRounds(ctx, a.t, precedenceFor)
	}
	return a.d, a.err
}
