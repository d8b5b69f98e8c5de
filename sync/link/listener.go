package link

import (
	"errors"
	"fmt"
	"log/slog"
	"net"
	"strings"
	"time"

	"github.com/quic-go/quic-go"
	"golang.org/x/time/rate"

	"petiole/sync/frame"
)

// listener is a hub's socket, with QUIC on it.
type listener struct {
	sock net.PacketConn
	tr   *quic.Transport
	ln   *quic.Listener
}

// Start listens. It returns once edges can connect.
func (h *Hub) Start() error {
	addr, err := net.ResolveUDPAddr("udp", h.conf.Listen)
	if err != nil {
		return fmt.Errorf("link: listen on %s: %w", h.conf.Listen, err)
	}
	if h.listener, err = h.open(addr); err != nil {
		return fmt.Errorf("link: %w", err)
	}
	h.addr = h.sock.LocalAddr()
	if a, ok := h.addr.(*net.UDPAddr); ok {
		addr.Port = a.Port // the system may have chosen it
		// A socket for all addresses is an IPv6 socket that takes IPv4 too. Show what was configured.
		if a.IP.IsUnspecified() && strings.HasPrefix(h.conf.Listen, "0.0.0.0:") {
			h.addr = &net.UDPAddr{IP: net.IPv4zero, Port: a.Port}
		}
	}
	tellBuffers(h.log, slog.LevelWarn, h.sock)
	h.log.Info("waiting for edges", "addr", h.addr.String(), "certificate", h.Fingerprint())
	if len(h.conf.Users) == 0 && len(h.conf.NKeys) == 0 && h.login == nil && h.verifier.devices == nil {
		h.log.Warn("no edge may connect: neither users nor nkeys are configured for the link")
	}
	h.wg.Go(func() {
		for h.ctx.Err() == nil {
			h.reopen(addr, h.accept())
		}
	})
	return nil
}

func (h *Hub) open(addr *net.UDPAddr) (l listener, err error) {
	purpose := "stateless reset"
	if h.conf.Clustered { // or one node would hand out resets for another's connections (RFC 9000, section 21.11)
		purpose += " " + h.conf.Name
	}
	reset, err := secret(h.certs.lasting()[0], purpose)
	if err != nil {
		return l, err
	}
	token, err := secret(h.certs.lasting()[0], "address token")
	if err != nil {
		return l, err
	}
	if l.sock, err = h.listen.open("udp", addr); err != nil {
		return listener{}, err
	}
	quietQUIC()
	// When many connect at once they get a Retry, at the price of a round trip. That keeps
	// forged addresses out, and has each edge choose one of its attempts (see rivals).
	limit := rate.NewLimiter(10, 50)
	l.tr = &quic.Transport{
		Conn:                l.sock,
		ConnectionIDLength:  8,
		StatelessResetKey:   (*quic.StatelessResetKey)(&reset),
		TokenGeneratorKey:   (*quic.TokenGeneratorKey)(&token),
		VerifySourceAddress: func(net.Addr) bool { return !limit.Allow() },
	}
	qc := quicConfig(&h.conf.Timing)
	qc.HandshakeIdleTimeout = helloTimeout
	qc.MaxIdleTimeout = h.silence()
	qc.KeepAlivePeriod = 0 // the edges' pings are enough
	qc.InitialStreamReceiveWindow = hubInitialStream
	qc.MaxStreamReceiveWindow = hubStreamWindow
	qc.InitialConnectionReceiveWindow = hubInitialWindow
	qc.MaxConnectionReceiveWindow = hubConnWindow
	qc.MaxIncomingStreams = 1
	qc.MaxIncomingUniStreams = frame.MaxOffers
	if l.ln, err = l.tr.Listen(h.certs.config(), qc); err != nil {
		return listener{}, errors.Join(err, l.close())
	}
	return l, nil
}

func (l *listener) close() error {
	if l.tr == nil {
		return nil
	}
	err := l.tr.Close()
	if cerr := l.sock.Close(); err == nil && !errors.Is(cerr, net.ErrClosed) {
		err = cerr
	}
	return err
}

// accept serves connections until the hub closes or the listener fails.
func (h *Hub) accept() error {
	defer h.ln.Close()
	for {
		conn, err := h.ln.Accept(h.ctx)
		if err != nil {
			return err
		}
		h.wg.Go(func() { h.greet(conn) })
	}
}

// reopen replaces a listener that has failed: quic-go closes its transport for good at the first
// read error. It tries until it succeeds or the hub closes. The edges connect again by themselves.
func (h *Hub) reopen(addr *net.UDPAddr, err error) {
	if h.ctx.Err() != nil {
		return
	}
	h.log.Error("the listener for edges has failed; the hub opens it again", "addr", h.addr.String(), "error", err)
	_ = h.listener.close() // it has failed already
	for pause := h.conf.Timing.Reconnect; err != nil; pause = min(2*pause, h.conf.Timing.RetryMin) {
		down := fmt.Errorf("no edge can connect, because listening on UDP %s has failed (%w): the hub keeps trying; if this lasts, check that address and the machine's memory", h.addr, err)
		h.down.Store(&down)
		select {
		case <-h.ctx.Done():
			return
		case <-time.After(pause):
		}
		h.listener, err = h.open(addr)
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

// Close tells the edges that the hub goes away, waits for batches under way
// and stops listening.
func (h *Hub) Close() error {
	h.cancel()
	h.wg.Wait()
	return h.listener.close()
}
