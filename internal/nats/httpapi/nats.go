package httpapi

import (
	"bufio"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"

	"petiole/internal/nats/wire"
)

const (
	inboxPrefix = "_INBOX."
	lineEnd     = "\r\n"
)

// client is a NATS client for one request. It trusts its server, which runs in the same process.
type client struct {
	conn    net.Conn
	in      *bufio.Reader
	inbox   string
	writing sync.WaitGroup
}

type message struct{ header, data []byte }

// serverError is the text of an -ERR.
type serverError string

func (e serverError) Error() string { return string(e) }

func newClient(conn net.Conn) *client {
	return &client{conn: conn, in: bufio.NewReader(conn), inbox: inboxPrefix + rand.Text() + wire.StrictReply}
}

func (c *client) close() {
	_ = c.conn.Close()
	c.writing.Wait()
}

// send writes in the background, because the server may answer before it has read all. The reader notices a failure.
func (c *client) send(parts ...[]byte) {
	_ = c.conn.SetDeadline(time.Now().Add(answerWithin))
	c.writing.Go(func() {
		buffers := net.Buffers(parts)
		_, _ = buffers.WriteTo(c.conn)
	})
}

// login also subscribes to the reply. It returns nil if both have succeeded.
func (c *client) login(l Login) *response {
	connect, _ := json.Marshal(struct { // cannot fail
		Login
		Lang         string `json:"lang"`
		Verbose      bool   `json:"verbose"`
		Headers      bool   `json:"headers"`
		NoResponders bool   `json:"no_responders"`
	}{Login: l, Lang: "http", Headers: true, NoResponders: true})
	c.send(fmt.Appendf(nil, "CONNECT %s\r\nSUB %s 1\r\nPING\r\n", connect, c.inbox))
	for {
		op, _, err := c.readLine()
		if text, ok := errors.AsType[serverError](err); ok {
			return refusalOf(text)
		} else if err != nil {
			return refuse(http.StatusServiceUnavailable, "the server is stopping or too busy; try again")
		} else if op == "PONG" {
			return nil
		}
	}
}

// request waits for a stream's reply. Other subscribers may reply too.
func (c *client) request(call call, body []byte) *response {
	subj, header := call.message()
	if header == nil {
		c.send(fmt.Appendf(nil, "PUB %s %s 0\r\n\r\n", subj, c.inbox))
	} else {
		line := fmt.Appendf(nil, "HPUB %s %s %d %d\r\n%s", subj, c.inbox, len(header), len(header)+len(body), header)
		c.send(line, append(body, lineEnd...))
	}
	for {
		reply, err := c.readMessage()
		if text, ok := errors.AsType[serverError](err); ok {
			return refusalOf(text)
		} else if errors.Is(err, os.ErrDeadlineExceeded) {
			return call.unanswered(false)
		} else if err != nil {
			return refuse(http.StatusServiceUnavailable, "the server is stopping; send the same request again")
		}
		if status, text := wire.HeaderStatus(reply.header); status == http.StatusServiceUnavailable && text == "" {
			return call.unanswered(true)
		}
		if r := call.answer(reply); r != nil {
			return r
		}
	}
}

// readLine returns the next operation with its arguments. An -ERR becomes a [serverError].
func (c *client) readLine() (op, args string, _ error) {
	line, err := c.in.ReadString('\n')
	op, args, _ = strings.Cut(strings.TrimSpace(line), " ")
	if err == nil && op == "-ERR" {
		err = serverError(strings.Trim(args, "'"))
	}
	return op, args, err
}

// readMessage skips all operations but MSG and HMSG.
func (c *client) readMessage() (*message, error) {
	for {
		op, args, err := c.readLine()
		if err != nil {
			return nil, err
		}
		if op != "MSG" && op != "HMSG" {
			continue
		}
		fields := strings.Split(args, " ")
		size, _ := strconv.Atoi(fields[len(fields)-1])
		headerSize := 0
		if op == "HMSG" {
			headerSize, _ = strconv.Atoi(fields[len(fields)-2])
		}
		content := make([]byte, size)
		_, err = io.ReadFull(c.in, content) // the line's end follows, and reads as an empty operation
		return &message{content[:headerSize], content[headerSize:]}, err
	}
}

// refusalOf translates an -ERR.
func refusalOf(e serverError) *response {
	text := string(e)
	switch text {
	case wire.ErrAuthorization.Error(), wire.ErrExpired.Error(), wire.ErrAccountExpired.Error(), wire.ErrRevoked.Error():
		const reason = "the login is missing or wrong; give the user and password, or a bearer token"
		return refuse(http.StatusUnauthorized, reason).with("WWW-Authenticate", `Basic realm="Petiole", charset="UTF-8"`)
	case wire.ErrMaxPayload.Error():
		return tooLarge()
	case wire.ErrMaxControlLine.Error():
		return refuse(http.StatusRequestURITooLong, "the subject or the login is longer than max_control_line")
	}
	switch {
	case strings.HasPrefix(text, "Permissions Violation for Subscription"):
		return refuse(http.StatusForbidden, "this user cannot get replies; add %q to its permission `subscribe`", inboxPrefix+">")
	case strings.HasPrefix(text, "Permissions Violation"):
		return refuse(http.StatusForbidden, "%s; add that subject to the user's permission `publish`", text)
	}
	return refuse(http.StatusServiceUnavailable, "%s; try again", text)
}
