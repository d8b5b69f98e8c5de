package link

import (
	"context"
	"crypto/tls"
	"net"
	"sync"
	"time"
)

// After an outage all edges dial at once. If the hub ran all their handshakes together, it would
// exceed maxPendingLogins, and turn edges away after it has paid for their key exchange. So QUIC
// handshakes queue before the key exchange, and each login that is decided lets the next one start.

// maxHandshakes is how many connections may be between their key exchange and their login. It leaves
// room in maxPendingLogins for TCP.
const maxHandshakes = maxPendingLogins * 3 / 4

// handshakeQueue lets a limited number of handshakes run, in the order of their arrival.
type handshakeQueue struct {
	slots   chan struct{} // has an element for each slot in use
	holders sync.Map      // the function that frees a slot, by the peer's address
	// patience bounds a handshake's wait. It then starts without a slot, so that peers that never log
	// in cannot lock edges out.
	patience time.Duration
}

// newHandshakeQueue returns a queue for edges that give up an attempt after the time attempt.
func newHandshakeQueue(slots int, attempt time.Duration) *handshakeQueue {
	return &handshakeQueue{slots: make(chan struct{}, slots), patience: attempt / 2}
}

// pace makes the handshakes of a server wait for a slot. They stop waiting when ctx ends.
func (q *handshakeQueue) pace(ctx context.Context, conf *tls.Config) *tls.Config {
	conf.GetConfigForClient = func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		q.enter(ctx, hello.Conn.RemoteAddr())
		return nil, nil // keep conf
	}
	return conf
}

// enter waits for a slot. The peer holds it until leave is called, or for pendingGrace.
func (q *handshakeQueue) enter(ctx context.Context, peer net.Addr) {
	ctx, cancel := context.WithTimeout(ctx, q.patience)
	defer cancel()
	select {
	case q.slots <- struct{}{}:
	case <-ctx.Done():
		return
	}
	key := peer.String()
	free := sync.OnceFunc(func() { <-q.slots })
	q.holders.Store(key, &free)
	time.AfterFunc(pendingGrace, func() {
		q.holders.CompareAndDelete(key, &free)
		free()
	})
}

// leave frees the peer's slot, if it has one.
func (q *handshakeQueue) leave(peer net.Addr) {
	if free, ok := q.holders.LoadAndDelete(peer.String()); ok {
		(*free.(*func()))()
	}
}
