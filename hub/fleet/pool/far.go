package pool

import (
	"context"
	"errors"
	"fmt"
	"net"
	"time"

	"petiole/hub/cluster/gateway"
	"petiole/internal/base/retry"
	"petiole/sync/frame"
)

// Regions is what a member knows of the other clusters. Call and Dial need a cluster that Home has named.
type Regions interface {
	// Home returns the other cluster that has a stream if this one lacks it, or "". It does not wait.
	Home(account, stream string) string
	// AwaitHome is Home after the other clusters have had time to announce their streams.
	AwaitHome(ctx context.Context, account, stream string) (string, error)
	// Unheard is [gateway.Gateway.Unheard].
	Unheard() string
	Call(ctx context.Context, cluster, service string, req []byte) ([]byte, error)
	Dial(ctx context.Context, to gateway.Destination) (net.Conn, error)
}

const (
	// homeTimeout is how long an export or a feed waits for a leader in another cluster, before its edge gets
	// an error. It covers an election there, a change of the gateway's node, and the handover of a move.
	homeTimeout = 5 * time.Second
	homeRetry   = 50 * time.Millisecond
)

var errRehomed = &frame.Error{Code: frame.CodeMoved, Text: "the hub's stream has another leader"}

func (l leaders) Home(account, stream string) string { return l.Regions.Home(account, stream) }

func (l leaders) DialHome(ctx context.Context, home, account, stream string) (net.Conn, error) {
	ctx, cancel := context.WithTimeout(ctx, homeTimeout)
	defer cancel()
	to := gateway.Destination{Cluster: home, Service: l.service, Account: account, Stream: stream}
	for pause := retry.Backoff(0); l.Home(account, stream) == home; {
		conn, err := l.Regions.Dial(ctx, to)
		if err == nil {
			return conn, nil
		}
		if !retry.Sleep(ctx, pause.Next(homeRetry, retryDelay)) {
			return nil, unreachable(to, err)
		}
	}
	return nil, errRehomed
}

// unreachable explains an error of [Regions.Dial] to an edge.
func unreachable(to gateway.Destination, err error) *frame.Error {
	fe := &frame.Error{Code: frame.CodeStorage, RetryAfter: 1, Text: fmt.Sprintf("stream %q lives in cluster %q, ", to.Stream, to.Cluster)}
	switch {
	case errors.Is(err, gateway.ErrNotConnected):
		fe.Text += "which is not connected: check that cluster and the network between the clusters"
	default:
		fe.Text += "where its leader does not answer: `hub status` in that cluster names the cause"
	}
	return fe
}

// probeHome returns why this node does not reach a stream in the cluster home, or "".
func (m *Member) probeHome(ctx context.Context, home, account, stream string) string {
	ctx, cancel := context.WithTimeout(ctx, obstacleTimeout)
	defer cancel()
	to := gateway.Destination{Cluster: home, Service: serviceFeed, Account: account, Stream: stream}
	conn, err := m.o.Regions.Dial(ctx, to)
	if err != nil {
		return unreachable(to, err).Text
	}
	conn.Close()
	return ""
}
