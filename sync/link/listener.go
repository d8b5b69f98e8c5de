package link

import (
	"errors"
	"fmt"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"petiole/internal/base/retry"
	"petiole/sync/session"
	"petiole/sync/transport"
)

// Start listens. It returns once edges can connect.
func (h *Hub) Start() error {
	if err := h.listen(); err != nil {
		return errors.Join(err, h.closeListeners())
	}
	h.log.Info("waiting for edges",
		"addr", h.addr.String(), "certificate", h.Fingerprint(), "tcp", strings.Join(h.tcpAddrs(), " "))
	if h.verifier.Empty() {
		h.log.Warn("no edge may connect: neither users nor nkeys are configured for the link")
	}
	h.wg.Go(func() {
		for h.ctx.Err() == nil {
			h.reopen(h.accept(h.listener))
		}
	})
	h.wg.Go(h.patrol)
	for _, l := range h.tcp {
		h.wg.Go(func() { _ = h.accept(l) }) // it fails only when the hub closes
	}
	return nil
}

// TCPError says that the hub cannot listen at an address of [HubConfig.ListenTCP].
type TCPError struct {
	Addr string
	Err  error
}

func (e *TCPError) Error() string { return e.Err.Error() }
func (e *TCPError) Unwrap() error { return e.Err }

// listen opens all listeners.
func (h *Hub) listen() (err error) {
	var taken error
	chosen := strings.HasSuffix(h.conf.Listen, ":0") // the system chooses the port
	for tries := 8; ; tries-- {
		if h.listener, err = h.open(h.conf.Listen); err != nil {
			return fmt.Errorf("link: %w", err)
		}
		h.addr = h.listener.Addr()
		if h.opts.TCP == nil {
			return nil
		}
		taken = h.listenTCP(h.addr.String())
		if taken == nil || tries == 0 || !chosen {
			break
		}
		_ = h.listener.Close() // let the system choose another port; ignore the error, because nothing has used this one
	}
	for _, addr := range h.conf.ListenTCP {
		if addr == h.conf.Listen && taken == nil && !chosen {
			continue
		}
		if err := h.listenTCP(addr); err != nil {
			return &TCPError{addr, err}
		}
	}
	if taken != nil && len(h.tcp) == 0 { // QUIC works without this port, so the hub starts
		h.tcpErr = taken
		h.log.Warn("edges cannot connect over TCP where UDP is blocked; free this port, or set edges { tcp } to 443 or false", "addr", h.addr.String(), "error", taken)
	} else if taken != nil {
		h.log.Warn("edges can connect over TCP only at the addresses in edges { tcp }; free this port, unless that is intended", "addr", h.addr.String(), "error", taken)
	}
	return nil
}

func (h *Hub) listenTCP(addr string) error {
	_, port, _ := net.SplitHostPort(addr)
	taken := slices.ContainsFunc(h.conf.OtherPorts, func(p int) bool { return strconv.Itoa(p) == port })
	if taken && !slices.Contains(h.conf.ListenTCP, addr) {
		return errors.New("another listener of this hub has the port")
	}
	l, err := h.opts.TCP.Listen(addr, transport.Options{
		TLS:        h.certs.Config(),
		Handshake:  session.HelloTimeout,
		Idle:       h.conf.Timing.tcpSilence(),
		Distrusted: h.noteDistrust,
	})
	if err == nil {
		h.tcp = append(h.tcp, l)
	}
	return err
}

func (h *Hub) tcpAddrs() (addrs []string) {
	for _, l := range h.tcp {
		addrs = append(addrs, strings.Replace(l.Addr().String(), "[::]", "0.0.0.0", 1)) // as for UDP: the socket takes both versions of IP
	}
	return addrs
}

func (h *Hub) open(addr string) (transport.Listener, error) {
	// The hub sends no pings: those of the edges are enough.
	o := transport.Options{
		TLS:        h.queue.pace(h.ctx, h.certs.Config()),
		Handshake:  session.HelloTimeout,
		Idle:       h.silence(),
		Key:        h.certs.Key,
		Distrusted: h.noteDistrust,
	}
	if h.conf.Clustered {
		o.Node = h.conf.Name
	}
	return h.opts.Transport.Listen(addr, o)
}

func (h *Hub) noteDistrust() { h.distrusted.Store(time.Now().Unix()) }

// LastDistrusted returns when an edge last rejected the hub's certificate, or the Unix epoch.
func (h *Hub) LastDistrusted() time.Time { return time.Unix(h.distrusted.Load(), 0) }

// accept serves connections until the hub closes or the listener fails.
func (h *Hub) accept(l transport.Listener) error {
	for {
		conn, err := l.Accept(h.ctx)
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
	var backoff retry.Backoff
	for err != nil {
		down := fmt.Errorf("no edge can connect, because listening on UDP %s has failed (%w): the hub keeps trying; if this lasts, check that address and the machine's memory", h.addr, err)
		h.down.Store(&down)
		if !retry.Sleep(h.ctx, backoff.Next(h.conf.Timing.Reconnect, h.conf.Timing.RetryMin)) {
			return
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

// Restarting makes Close tell the edges that another listener follows.
func (h *Hub) Restarting() { h.restarting.Store(true) }

// Disconnect ends the connections without waiting. Close must follow, or have begun.
func (h *Hub) Disconnect() { h.cancel() }

// Close disconnects the edges, waits for batches in flight and stops listening.
func (h *Hub) Close() error {
	h.cancel()
	h.wg.Wait()
	return h.closeListeners()
}

func (h *Hub) closeListeners() (err error) {
	for _, l := range h.tcp {
		if failed := l.Close(); !errors.Is(failed, net.ErrClosed) {
			err = errors.Join(err, failed)
		}
	}
	if h.listener == nil {
		return err
	}
	return errors.Join(err, h.listener.Close())
}
