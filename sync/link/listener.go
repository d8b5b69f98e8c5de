package link

import (
	"fmt"
	"net"
	"time"

	"petiole/sync/carrier"
	"petiole/sync/session"
)

// Start listens. It returns once edges can connect.
func (h *Hub) Start() error {
	var err error
	if h.listener, err = h.open(h.conf.Listen); err != nil {
		return fmt.Errorf("link: %w", err)
	}
	h.addr = h.listener.Addr()
	h.log.Info("waiting for edges", "addr", h.addr.String(), "certificate", h.Fingerprint())
	if h.verifier.Empty() {
		h.log.Warn("no edge may connect: neither users nor nkeys are configured for the link")
	}
	h.wg.Go(func() {
		for h.ctx.Err() == nil {
			h.reopen(h.accept())
		}
	})
	return nil
}

func (h *Hub) open(addr string) (carrier.Listener, error) {
	// The hub sends no pings: those of the edges are enough.
	o := carrier.Options{TLS: h.certs.Config(), Handshake: session.HelloTimeout, Idle: h.silence(), Key: h.certs.Key}
	if h.conf.Clustered {
		o.Node = h.conf.Name
	}
	return h.opts.Carrier.Listen(addr, o)
}

// accept serves connections until the hub closes or the listener fails.
func (h *Hub) accept() error {
	for {
		conn, err := h.listener.Accept(h.ctx)
		if err != nil {
			return err
		}
		h.wg.Go(func() { h.greet(conn) })
	}
}

// reopen replaces a listener that has failed, because quic-go closes its transport permanently at
// the first read error. reopen retries until it succeeds or the hub closes. The edges reconnect by
// themselves.
func (h *Hub) reopen(err error) {
	if h.ctx.Err() != nil {
		return
	}
	h.log.Error("the listener for edges has failed; the hub opens it again", "addr", h.addr.String(), "error", err)
	_ = h.listener.Close() // ignore the error: the listener has already failed
	for pause := h.conf.Timing.Reconnect; err != nil; pause = min(2*pause, h.conf.Timing.RetryMin) {
		down := fmt.Errorf("no edge can connect, because listening on UDP %s has failed (%w): the hub keeps trying; if this lasts, check that address and the machine's memory", h.addr, err)
		h.down.Store(&down)
		select {
		case <-h.ctx.Done():
			return
		case <-time.After(pause):
		}
		h.listener, err = h.open(h.addr.String())
	}
	h.down.Store(nil)
	h.log.Info("waiting for edges again", "addr", h.addr.String())
}

// Err returns why the hub does not listen at the moment, or nil.
func (h *Hub) Err() error {
	if err := h.down.Load(); err != nil {
		return *err
	}
	return nil
}

// Addr returns the UDP address listened on.
func (h *Hub) Addr() net.Addr { return h.addr }

// Close disconnects the edges, waits for batches in flight and stops listening.
func (h *Hub) Close() error {
	h.cancel()
	h.wg.Wait()
	if h.listener == nil {
		return nil
	}
	return h.listener.Close()
}
