package company

import (
	"bytes"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"strconv"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"petiole/test/scenario"
)

// Any goroutine may use the functions of this file.

// message is something that a client publishes. Its payload identifies it wherever it arrives.
type message struct {
	id      int
	from    *machine
	subject string // as it was published
	made    time.Time
	payload []byte
}

func (m *message) String() string {
	return fmt.Sprintf("#%d (%s from %s at %s)", m.id, m.subject, m.from.Name, m.made.Format("15:04:05.000"))
}

// message returns a new message with padding bytes that do not compress.
func (c *company) message(from *machine, subject string, padding int) *message {
	c.mu.Lock()
	defer c.mu.Unlock()
	m := &message{id: len(c.messages), from: from, subject: subject, made: time.Now()}
	m.payload = fmt.Appendf(nil, "#%d ", m.id)
	for r := rand.NewPCG(uint64(m.id), 0); padding > 0; padding -= 8 {
		m.payload = binary.LittleEndian.AppendUint64(m.payload, r.Uint64())
	}
	c.messages = append(c.messages, m)
	return m
}

// identify returns the message with exactly that payload, or nil.
func (c *company) identify(payload []byte) *message {
	word, _, _ := bytes.Cut(bytes.TrimPrefix(payload, []byte("#")), []byte(" "))
	id, err := strconv.ParseUint(string(word), 10, 31)
	c.mu.Lock()
	defer c.mu.Unlock()
	if err != nil || int(id) >= len(c.messages) || !bytes.Equal(c.messages[id].payload, payload) {
		return nil
	}
	return c.messages[id]
}

// client is one connection of nats.go. It never reconnects, so a model knows when it was there.
type client struct {
	*nats.Conn
	js     jetstream.JetStream
	socket *scenario.Socket
	ctx    context.Context // ends with the connection
}

type dialed struct{ net.Conn }

func (d dialed) Dial(_, _ string) (net.Conn, error) { return d.Conn, nil }

// connect returns a client, which is closed at the latest when the history ends.
func (c *company) connect(at *machine, user string, options ...nats.Option) (*client, error) {
	socket, err := at.Dial(nats.DefaultPort)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(c.ctx)
	nc, err := nats.Connect(at.Name, append([]nats.Option{
		nats.SetCustomDialer(dialed{socket}), nats.SkipHostLookup(), nats.NoReconnect(), nats.UserInfo(user, user),
		nats.ClosedHandler(func(*nats.Conn) { cancel() }),
		nats.ErrorHandler(func(_ *nats.Conn, _ *nats.Subscription, err error) { c.logf("%s at %s: %v", user, at.Name, err) }),
	}, options...)...)
	if err != nil {
		cancel()
		return nil, errors.Join(err, socket.Close())
	}
	context.AfterFunc(ctx, nc.Close)
	return &client{Conn: nc, js: must(jetstream.New(nc)), socket: socket, ctx: ctx}, nil
}

// visit runs work with a new client of the application.
func (c *company) visit(at *machine, work func(*client) error) error {
	cl, err := c.connect(at, appUser)
	if err != nil {
		return err
	}
	defer cl.Close()
	return work(cl)
}

// keep runs work with one client after another, until leave is called or the history ends. work must
// return when its client's context ends.
func (c *company) keep(at *machine, user string, work func(*client)) (leave func()) {
	ctx, leave := context.WithCancel(c.ctx)
	c.loops.Go(func() {
		for ctx.Err() == nil {
			if cl, err := c.connect(at, user); err == nil {
				stop := context.AfterFunc(ctx, cl.Close)
				work(cl)
				stop()
				cl.Close()
			}
			time.Sleep(time.Second)
		}
	})
	return leave
}

// read returns all messages of a stream, from its leader.
func (cl *client) read(stream string) (list []*jetstream.RawStreamMsg, _ error) {
	s, err := cl.js.Stream(cl.ctx, stream)
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", stream, err)
	}
	s.CachedInfo().Config.AllowDirect = false
	for seq := uint64(1); ; {
		m, err := s.GetMsg(cl.ctx, seq, jetstream.WithGetMsgSubject(">"))
		if errors.Is(err, jetstream.ErrMsgNotFound) {
			return list, nil
		}
		if err != nil {
			return nil, fmt.Errorf("read %s: %w", stream, err)
		}
		list, seq = append(list, m), m.Sequence+1
	}
}

// read returns all messages of a stream at a machine.
func (c *company) read(at *machine, stream string) (list []*jetstream.RawStreamMsg, err error) {
	err = c.visit(at, func(cl *client) (err error) {
		list, err = cl.read(stream)
		return err
	})
	return list, err
}
