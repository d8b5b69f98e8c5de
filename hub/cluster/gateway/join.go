package gateway

import (
	"cmp"
	"context"
	"errors"
	"io"
	"net"
	"sync"
	"time"

	"petiole/hub/cluster/peering"
	"petiole/hub/cluster/routes"
	"petiole/internal/jetstream/api"
)

// joinTimeout bounds the search for a tunnel's destination.
const joinTimeout = 5 * time.Second

// Leaders is what a [Joiner] needs of its cluster. Package cluster describes the methods.
type Leaders interface {
	Members() []string
	Leader(account, stream string) (node string, exists bool)
	AwaitLeader(ctx context.Context, account, stream string) (node string, err error)
	Watch(fn func()) (cancel func())
}

// Joiner joins the tunnels of other clusters to the nodes of this one.
type Joiner struct {
	Mesh    *routes.Mesh
	Leaders Leaders
	// Member is false on a node without JetStream, which knows no leaders, and passes each tunnel on to a member.
	Member bool
}

// Register lets other nodes pass tunnels to this one. Call it before the mesh starts.
func (j *Joiner) Register() {
	j.Mesh.Accept(tunnelService, func(_ string, c net.Conn) { j.join(context.Background(), c) })
}

// serveTunnel serves a tunnel until it closes. A tunnel has no heartbeats, so it also ends with its node's
// gateway connection. Behind a load balancer that may have reached another node, and TCP's probes must do.
func (g *Gateway) serveTunnel(c *peering.Conn, h *peering.Hello) {
	ctx, since := g.ctx, time.Time{}
	for _, in := range g.accepted() {
		if in.hello.ID == h.ID && in.since.After(since) {
			ctx, since = in.ctx, in.since
		}
	}
	g.o.Joiner.join(ctx, c.Stream(ctx))
}

// join reads a tunnel's destination, and then copies in both directions until either end closes.
func (j *Joiner) join(ctx context.Context, outer net.Conn) {
	defer outer.Close()
	var to Destination
	outer.SetReadDeadline(time.Now().Add(joinTimeout))
	if readDocument(outer, &to) != nil {
		return
	}
	outer.SetReadDeadline(time.Time{})
	inner, leader, err := j.dial(ctx, to)
	_ = writeDocument(outer, answerOf(err)) // after a failure the copies end at once
	if err != nil {
		return
	}
	ctx, end := context.WithCancel(ctx)
	defer end()
	if leader != "" { // a leader that is paused or cut off cannot close the tunnel itself
		check := func() {
			if now, _ := j.Leaders.Leader(to.Account, to.Stream); now != leader {
				end()
			}
		}
		defer j.Leaders.Watch(check)()
		check()
	}
	splice(ctx, outer, inner)
}

// dial connects to a destination. It returns the node's name if it chose that as a stream's leader.
func (j *Joiner) dial(ctx context.Context, to Destination) (conn net.Conn, leader string, err error) {
	ctx, cancel := context.WithTimeout(ctx, joinTimeout)
	defer cancel()
	switch {
	case !j.Member:
		if conn, err = j.Mesh.Dial(ctx, cmp.Or(j.Leaders.Members()...), tunnelService); err == nil {
			err = requestTunnel(ctx, conn, to)
		}
		return conn, "", err
	case to.Node == "" && to.Stream != "":
		if leader, err = j.Leaders.AwaitLeader(ctx, to.Account, to.Stream); errors.Is(err, api.ErrStreamNotFound) {
			err = ErrNoStream
		}
	}
	if err == nil {
		conn, err = j.Mesh.Dial(ctx, cmp.Or(to.Node, leader, j.Mesh.Name()), meshService(to.Service))
	}
	return conn, leader, err
}

// splice copies between two connections until one of them or ctx ends. It closes both.
func splice(ctx context.Context, a, b net.Conn) {
	ctx, end := context.WithCancel(ctx)
	defer end()
	var copies sync.WaitGroup
	for _, ends := range [][2]net.Conn{{a, b}, {b, a}} {
		copies.Go(func() {
			defer end()
			_, _ = io.Copy(ends[0], ends[1]) // each end notices the closing
		})
	}
	<-ctx.Done()
	a.Close()
	b.Close()
	copies.Wait()
}
