package cluster

import (
	"bufio"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"strconv"
	"strings"
	"time"

	"petiole/internal/jetstream/api"
	"petiole/internal/nats/wire"
	"petiole/internal/testkit/simnet"
)

const requestTimeout = 1500 * time.Millisecond

// client speaks the NATS protocol on its caller's goroutine. nats.go does not work in a synctest
// bubble: it pools timers, and holds a mutex while it connects. After an error a client picks
// another node.
type client struct {
	*rand.Rand
	w        *world
	machines []*machine // those that it connects to
	timeout  time.Duration
	conn     net.Conn
	in       *bufio.Reader
	at       string // the node that it is connected to
	sid      string // the subscription id for the replies to the current requests; late replies to earlier requests are dropped
}

type message struct {
	subject, reply string
	header, data   []byte
}

func (m message) status() int {
	code, _ := wire.HeaderStatus(m.header)
	return code
}

// sequence returns the stream sequence in the response to a direct get.
func (m message) sequence() uint64 {
	v, _ := wire.HeaderValue(m.header, "Nats-Sequence")
	seq, _ := strconv.ParseUint(string(v), 10, 64)
	return seq
}

// decode parses a response of the JetStream API into out, which may be nil.
func (m message) decode(out any) error {
	if m.status() != 0 {
		return fmt.Errorf("status %d", m.status())
	}
	var r struct{ Error *api.Error }
	err := json.Unmarshal(m.data, &r)
	switch {
	case r.Error != nil:
		return r.Error
	case err != nil || out == nil:
		return err
	}
	return json.Unmarshal(m.data, out)
}

func (w *world) newClient() *client {
	return &client{w: w, machines: w.machines, timeout: requestTimeout, Rand: rand.New(rand.NewPCG(w.Uint64(), 0))}
}

// rest sleeps for a random time whose average is d.
func (c *client) rest(d time.Duration) { time.Sleep(time.Duration(c.Int64N(2 * int64(d)))) }

func (c *client) close() {
	if c.conn != nil {
		c.conn.Close()
		c.conn = nil
	}
}

func (c *client) failed(err error) error {
	if err == nil {
		return nil
	}
	c.close()
	return fmt.Errorf("at %s: %w", c.at, err)
}

// send publishes a group of requests, whose replies the method receive then returns. The replies to
// msgs[i] go to a subject that ends in i.
func (c *client) send(msgs ...message) (err error) {
	if c.IntN(40) == 0 {
		c.close()
	}
	out := fmt.Appendf(nil, "UNSUB %s\r\n", c.sid)
	if c.conn == nil {
		c.at = c.machines[c.IntN(len(c.machines))].name
		dialer := simnet.Dialer{Host: c.w.net.Host("clients"), Timeout: 100 * time.Millisecond}
		if c.conn, err = dialer.Dial("tcp", c.at+clientPort); err != nil {
			return c.failed(err)
		}
		c.in = bufio.NewReader(c.conn)
		out = []byte(`CONNECT {"verbose":false,"headers":true,"no_responders":true}` + "\r\n")
	}
	c.sid = strconv.FormatInt(c.w.tick(), 10)
	out = fmt.Appendf(out, "SUB _INBOX.%s.* %[1]s\r\n", c.sid)
	for i, m := range msgs {
		if m.header == nil {
			out = fmt.Appendf(out, "PUB %s _INBOX.%s.%d %d\r\n", m.subject, c.sid, i, len(m.data))
		} else {
			out = fmt.Appendf(out, "HPUB %s _INBOX.%s.%d %d %d\r\n", m.subject, c.sid, i, len(m.header), len(m.header)+len(m.data))
		}
		out = fmt.Appendf(out, "%s%s\r\n", m.header, m.data)
	}
	c.conn.SetDeadline(time.Now().Add(c.timeout))
	_, err = c.conn.Write(out)
	return c.failed(err)
}

// receive returns the next reply to the requests of the last call of send.
func (c *client) receive() (message, error) {
	for {
		line, err := c.in.ReadString('\n')
		if err != nil {
			return message{}, c.failed(err)
		}
		switch f := strings.Fields(line); f[0] {
		case "PING":
			io.WriteString(c.conn, "PONG\r\n")
		case "-ERR":
			return message{}, c.failed(errors.New(line))
		case "MSG", "HMSG":
			if m, err := c.readMessage(f); err != nil || f[2] == c.sid {
				return m, c.failed(err)
			}
		}
	}
}

func (c *client) readMessage(f []string) (message, error) {
	pop := func() int {
		n, _ := strconv.Atoi(f[len(f)-1])
		f = f[:len(f)-1]
		return n
	}
	total, header := pop(), 0
	if f[0] == "HMSG" {
		header = pop()
	}
	body := make([]byte, total+2)
	_, err := io.ReadFull(c.in, body)
	return message{subject: f[1], reply: strings.Join(f[3:], ""), header: body[:header], data: body[header:total]}, err
}

// exchange sends msgs at once, and passes each reply to fn.
func (c *client) exchange(msgs []message, fn func(i int, answer message)) error {
	if err := c.send(msgs...); err != nil {
		return err
	}
	for range msgs {
		m, err := c.receive()
		if err != nil {
			return err
		}
		i, _ := strconv.Atoi(m.subject[strings.LastIndexByte(m.subject, '.')+1:])
		fn(i, m)
	}
	return nil
}

func (c *client) request(m message) (answer message, err error) {
	err = c.exchange([]message{m}, func(_ int, m message) { answer = m })
	return answer, err
}

// object is a JSON object.
type object = map[string]any

func apiRequest(subject string, body object) message {
	m := message{subject: "$JS.API." + subject}
	if body != nil {
		m.data, _ = json.Marshal(body)
	}
	return m
}

// call sends a JetStream API request.
func (c *client) call(subject string, body object, out any) error {
	m, err := c.request(apiRequest(subject, body))
	if err == nil {
		err = c.failed(m.decode(out))
	}
	if err != nil {
		return fmt.Errorf("%s %w", subject, err)
	}
	return nil
}

// fetch returns the messages of one pull request.
func (c *client) fetch(stream, consumer string) (msgs []message) {
	const batch = 30
	if c.send(apiRequest("CONSUMER.MSG.NEXT."+stream+"."+consumer, object{"batch": batch, "expires": 200 * time.Millisecond})) != nil {
		return nil
	}
	for range batch {
		m, err := c.receive()
		if err != nil || m.status() != 0 || m.reply == "" {
			break
		}
		msgs = append(msgs, m)
	}
	return msgs
}

// readStream returns all messages of a stream by sequence.
func (c *client) readStream(name string) (map[uint64][]byte, error) {
	all := map[uint64][]byte{}
	for next := uint64(1); ; {
		if err := c.send(apiRequest("DIRECT.GET."+name, object{"seq": next, "next_by_subj": ">", "batch": 200})); err != nil {
			return nil, err
		}
		m, err := c.receive()
		for ; err == nil && m.status() == 0; m, err = c.receive() {
			all[m.sequence()], next = m.data, m.sequence()+1
		}
		if err != nil || m.status() == 404 {
			return all, err
		}
		if m.status() != 204 {
			return nil, c.failed(fmt.Errorf("read %s: %q", name, m.header))
		}
	}
}
