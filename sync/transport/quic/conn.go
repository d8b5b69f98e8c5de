package quic

import (
	"context"
	"errors"
	"net"

	quicgo "github.com/quic-go/quic-go"

	"petiole/sync/frame"
	"petiole/sync/internal/display"
	"petiole/sync/transport"
)

// conn implements [transport.Conn], [transport.Prober] and [transport.PathReporter].
type conn struct {
	*quicgo.Conn
	probes
	transport *quicgo.Transport // set only for a dialed connection, which owns it
	sizer     *packetSizer      // nil if all packets stay small
}

func (c *conn) OpenControl() (transport.Lane, error) { return control(c.OpenStream()) }
func (c *conn) Secret() ([]byte, error)              { return transport.Secret(c.ConnectionState().TLS) }

func (c *conn) Err() error { return translate(context.Cause(c.Context())) }

func (c *conn) AcceptControl(ctx context.Context) (transport.Lane, error) {
	return control(c.AcceptStream(ctx))
}

func control(s *quicgo.Stream, err error) (transport.Lane, error) {
	if err != nil {
		return nil, translate(err)
	}
	s.SetPriority(0, true) // control frames are sent before any batch
	return lane{s}, nil
}

func (c *conn) OpenLane(ctx context.Context) (transport.SendLane, error) {
	s, err := c.OpenUniStreamSync(ctx)
	if err != nil {
		return nil, translate(err)
	}
	l := sendLane{s, c.sizer}
	l.SetUrgency(transport.UrgencyBulk)
	return l, nil
}

func (c *conn) AcceptLane(ctx context.Context) (transport.ReceiveLane, error) {
	s, err := c.AcceptUniStream(ctx)
	return receiveLane{s}, translate(err)
}

func (c *conn) Stats() transport.Stats {
	s := c.ConnectionStats()
	header := uint64(20 + 8) // IPv4 and UDP
	if a, ok := c.RemoteAddr().(*net.UDPAddr); ok && a.IP.To4() == nil {
		header = 40 + 8
	}
	return transport.Stats{
		RTT: s.SmoothedRTT, RTTDeviation: s.MeanDeviation, MinRTT: s.MinRTT, Arrivals: s.PacketsReceived,
		BytesReceived: s.BytesReceived, BytesSent: s.BytesSent, HeadersSent: s.PacketsSent * header,
	}
}

func (c *conn) Path() transport.Path {
	s := c.ConnectionStats()
	return transport.Path{
		Sent: uint32(s.PacketsSent), Lost: uint32(s.PacketsLost), Delivered: int64(s.BytesSent - s.BytesLost),
		Window: int(s.CongestionWindow), RTT: s.SmoothedRTT, MinRTT: s.MinRTT,
	}
}

func (c *conn) Close(reason *frame.Error) {
	const maxReason = 600 // bytes; the reason has to fit into one packet
	c.CloseWithError(quicgo.ApplicationErrorCode(reason.Code), display.Shorten(reason.Text, maxReason))
	if c.transport != nil {
		_ = closeTransport(c.transport) // ignore the error: the connection has ended either way
	}
}

type (
	lane        struct{ *quicgo.Stream }
	receiveLane struct{ *quicgo.ReceiveStream }
)

type sendLane struct {
	*quicgo.SendStream
	sizer *packetSizer
}

func (l sendLane) Write(p []byte) (int, error) {
	l.sizer.wrote(len(p))
	return counted(l.SendStream.Write(p))
}

func (l lane) Read(p []byte) (int, error)         { return counted(l.Stream.Read(p)) }
func (l lane) Write(p []byte) (int, error)        { return counted(l.Stream.Write(p)) }
func (l sendLane) SetUrgency(u transport.Urgency) { l.SetPriority(int8(u), true) }
func (l sendLane) ID() uint64                     { return uint64(l.StreamID()) }
func (l sendLane) Cancel()                        { l.CancelWrite(0) }
func (l receiveLane) Read(p []byte) (int, error)  { return counted(l.ReceiveStream.Read(p)) }
func (l receiveLane) ID() uint64                  { return uint64(l.StreamID()) }
func (l receiveLane) Cancel()                     { l.CancelRead(0) }

func counted(n int, err error) (int, error) { return n, translate(err) }

// translate wraps an error of quic-go in a [*transport.Error] if it has a kind. It returns other
// errors, such as [io.EOF], unchanged.
func translate(err error) error {
	if err == nil {
		return nil
	}
	e := &transport.Error{Err: err}
	if app, ok := errors.AsType[*quicgo.ApplicationError](err); ok && app.Remote {
		e.Kind, e.Code, e.Text = transport.ClosedByPeer, frame.Code(app.ErrorCode), app.ErrorMessage
	} else if se, ok := errors.AsType[*quicgo.StreamError](err); ok {
		e.Kind = transport.LaneCanceled
		if se.Remote {
			e.Kind = transport.LaneCanceledByPeer
		}
	} else if tr, ok := errors.AsType[*quicgo.TransportError](err); ok {
		switch e.Kind = transport.Refused; {
		case tr.ErrorCode == quicgo.ConnectionRefused:
			e.Kind = transport.Busy
		case tr.ErrorCode == quicgo.InternalError && !tr.Remote && tr.ErrorMessage != "": // a local send has failed; quic-go reports that only as an internal error with a text
			e.Kind, e.Text = transport.Unsent, tr.ErrorMessage
		}
	} else if op, ok := errors.AsType[*net.OpError](err); ok && op.Op == "write" {
		e.Kind, e.Text = transport.Unsent, op.Error()
	} else if errors.As(err, new(*quicgo.IdleTimeoutError)) {
		e.Kind = transport.IdleTimeout
	} else if errors.As(err, new(*quicgo.StatelessResetError)) {
		e.Kind = transport.PeerRestarted
	} else if errors.As(err, new(*quicgo.HandshakeTimeoutError)) {
		e.Kind = transport.HandshakeTimeout
	} else {
		return err
	}
	return e
}
