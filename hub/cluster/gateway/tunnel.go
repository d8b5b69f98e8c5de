package gateway

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math"
	"net"

	"petiole/hub/cluster/peering"
	"petiole/hub/cluster/routes"
)

// A tunnel is a byte stream to a service of another cluster. It has a connection of its own, so bulk data
// delays no message. It enters at the node that the gateway has dialled, which joins it to a connection of
// its mesh (join.go).
//
//	dialler                 node dialled                     node of the service
//	  │◄────── hello ──────────►│                                │
//	  │─── Destination ────────►│────────── Mesh.Dial ──────────►│
//	  │◄─── tunnelAnswer ───────│                                │
//	  │◄──────────────── the service's own bytes ───────────────►│

// tunnelService marks the hello of a tunnel. In the mesh it takes tunnels from nodes without JetStream.
const tunnelService = "gateway.tunnel"

// Destination is the far end of a tunnel. Without Node and Stream it is any node with JetStream.
type Destination struct {
	Cluster string `json:"-"`
	Service string `json:"service"`
	Node    string `json:"node,omitempty"`
	// Account and Stream select a stream's leader, unless Node is set.
	Account string `json:"account,omitempty"`
	Stream  string `json:"stream,omitempty"`
}

// These errors of [Gateway.Dial] have a lasting cause. After any other, the caller may try again at once.
var (
	ErrNotConnected = errors.New("it is not connected")
	ErrNoStream     = errors.New("it has no such stream")
)

// tunnelAnswer says why a tunnel is refused. It is zero if the tunnel is open.
type tunnelAnswer struct {
	NoStream bool   `json:"no_stream,omitempty"`
	Error    string `json:"error,omitempty"`
}

func answerOf(err error) tunnelAnswer {
	if err == nil {
		return tunnelAnswer{}
	}
	return tunnelAnswer{NoStream: errors.Is(err, ErrNoStream), Error: err.Error()}
}

func (a tunnelAnswer) err() error {
	switch {
	case a.NoStream:
		return ErrNoStream
	case a.Error != "":
		return errors.New(a.Error)
	}
	return nil
}

// Accept registers the handler for the tunnels that other clusters open to a service. They reach no other
// service of the mesh. via is the node of this cluster that has joined the tunnel. fn runs on its own
// goroutine, and must close c. Call Accept before the mesh starts.
func Accept(m *routes.Mesh, service string, fn func(via string, c net.Conn)) {
	m.Accept(meshService(service), fn)
}

func meshService(service string) string { return tunnelService + "." + service }

// Dial opens a tunnel. ctx limits only the dialling. The tunnel closes when the cluster disconnects, when a
// node on its way goes down, or when the stream that selected the node changes its leader.
func (g *Gateway) Dial(ctx context.Context, to Destination) (net.Conn, error) {
	conn, err := g.byName(to.Cluster).dialTunnel(ctx)
	if err == nil {
		err = requestTunnel(ctx, conn, to)
	}
	if err != nil {
		return nil, fmt.Errorf("cluster %q: %w", to.Cluster, err)
	}
	return conn, nil
}

// dialTunnel connects to the node at the other end of o, which may be nil.
func (o *outbound) dialTunnel(ctx context.Context) (net.Conn, error) {
	if o == nil || o.Gone() {
		return nil, ErrNotConnected
	}
	hello := o.g.hello()
	// The address may lead to another node this time. Reached makes one without tunnels refuse.
	hello.Service, hello.Reached = tunnelService, math.MaxInt32
	c, _, err := o.g.endpoint.Dial(ctx, o.target, hello)
	if err != nil {
		return nil, err
	}
	return c.Stream(o.ctx), nil
}

// requestTunnel asks the other end to join conn to a destination. After an error conn is closed.
func requestTunnel(ctx context.Context, conn net.Conn, to Destination) error {
	stop := context.AfterFunc(ctx, func() { conn.Close() })
	var answer tunnelAnswer
	err := writeDocument(conn, to)
	if err == nil {
		err = readDocument(conn, &answer)
	}
	if !stop() {
		return ctx.Err()
	}
	if err == nil {
		err = answer.err()
	}
	if err != nil {
		conn.Close()
	}
	return err
}

// writeDocument writes JSON after its length in two bytes.
func writeDocument(w io.Writer, v any) error {
	doc, _ := json.Marshal(v) // cannot fail
	if len(doc) > math.MaxUint16 {
		return peering.ErrMalformed
	}
	_, err := w.Write(append(binary.BigEndian.AppendUint16(nil, uint16(len(doc))), doc...))
	return err
}

// readDocument reads no byte beyond the document.
func readDocument(r io.Reader, v any) error {
	var size [2]byte
	if _, err := io.ReadFull(r, size[:]); err != nil {
		return err
	}
	doc := make([]byte, binary.BigEndian.Uint16(size[:]))
	if _, err := io.ReadFull(r, doc); err != nil {
		return err
	}
	return peering.DecodeJSON(doc, v)
}
