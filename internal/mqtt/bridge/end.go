package bridge

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"time"

	"petiole/internal/mqtt/packet"
)

// end is a client's connection to one of the two brokers. The goroutine of [end.read] owns conn until it has sent
// the first packet, and err until it has closed input. All else belongs to the splice.
type end struct {
	name    string // the subject of errors
	version packet.Version
	silence time.Duration // how long the broker may send nothing; 0: for ever

	conn  net.Conn
	input chan *packet.FromServer
	err   error

	answer   *packet.FromServer // the latest CONNACK, SUBACK or UNSUBACK
	writeErr error
}

// read dials, sends connect, and passes packets to input until the connection or ctx ends.
func (e *end) read(ctx context.Context, dial func(context.Context) (net.Conn, error), connect []byte, maxPayload int) {
	defer close(e.input)
	e.conn, e.err = dial(ctx)
	if e.err != nil {
		return
	}
	defer e.conn.Close()
	defer context.AfterFunc(ctx, func() { _ = e.conn.Close() })()
	_, err := e.conn.Write(connect)
	src := bufio.NewReader(e)
	for err == nil {
		var p *packet.FromServer
		if p, err = packet.ReadFromServer(src, e.version, maxPayload); err != nil {
			break
		}
		select {
		case e.input <- p:
		case <-ctx.Done():
			err = ctx.Err()
		}
	}
	e.err = e.explain(err)
}

// Read implements [io.Reader]. Each call has its own deadline, so a long packet may take its time.
func (e *end) Read(b []byte) (int, error) {
	if e.silence > 0 {
		_ = e.conn.SetReadDeadline(time.Now().Add(e.silence))
	}
	return e.conn.Read(b)
}

func (e *end) explain(err error) error {
	_, malformed := errors.AsType[*packet.Error](err)
	switch {
	case malformed:
		return fmt.Errorf("%s does not speak MQTT %v (%w); check the URL's scheme and port", e.name, e.version, err)
	case errors.Is(err, os.ErrDeadlineExceeded):
		return fmt.Errorf("%s has been silent for %v", e.name, e.silence)
	case errors.Is(err, io.EOF), errors.Is(err, io.ErrUnexpectedEOF):
		return fmt.Errorf("%s has closed the connection", e.name)
	}
	return fmt.Errorf("the connection to %s has failed: %w", e.name, err)
}

// send writes a packet. A failure closes the connection, and so ends input.
func (e *end) send(b []byte) {
	_ = e.conn.SetWriteDeadline(time.Now().Add(ackTimeout))
	if _, err := e.conn.Write(b); err != nil && e.writeErr == nil {
		e.writeErr = err
		_ = e.conn.Close()
	}
}

// publish sends a message that the other end has received, under the same identifier.
func (e *end) publish(p *packet.FromServer, props packet.Properties) {
	head := packet.PublishHead{QoS: p.QoS, Dup: p.Dup, Retain: p.Retain, ID: p.ID, Topic: p.Topic, Properties: props}
	e.send(append(head.Append(nil, e.version, len(p.Payload)), p.Payload...))
}

func (e *end) acknowledge(id uint16) {
	e.send(packet.AppendAck(nil, e.version, packet.Puback, id, packet.Success, nil))
}

// failure returns why input has ended.
func (e *end) failure() error {
	closedHere := errors.Is(e.err, net.ErrClosed) || errors.Is(e.err, io.ErrClosedPipe)
	if closedHere && e.writeErr != nil {
		return fmt.Errorf("cannot write to %s: %w", e.name, e.writeErr)
	}
	return e.err
}
