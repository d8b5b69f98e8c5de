package broker

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"slices"
	"strings"

	"petiole/internal/nats/access/secret"
	"petiole/internal/nats/wire"
)

// trace logs a line of the protocol. As in nats-server's log, dir is "<<-" for a line from the
// client and "->>" for a line to the client.
func (c *client) trace(dir string, line []byte) {
	c.log.LogAttrs(context.Background(), LevelTrace, dir,
		slog.Uint64("cid", c.info.Load().ID), slog.Any("op", tracedLine(bytes.TrimRight(line, "\r\n"))))
}

// tracedLine is a line of the protocol. A text log shows it in square brackets, as nats-server's does.
type tracedLine string

func (l tracedLine) MarshalText() ([]byte, error) { return []byte("[" + l + "]"), nil }
func (l tracedLine) MarshalJSON() ([]byte, error) { return json.Marshal(string(l)) }

// connectShown lists the fields of CONNECT that hold no secrets. All others are redacted, because
// an unknown field may be a password under a mistyped name.
var connectShown = []string{
	"verbose", "pedantic", "tls_required", "user", "nkey", "name", "lang", "version", "protocol", "echo", "headers", "no_responders", "account",
	"new_account",
}

// traceConnect returns the argument of CONNECT without secrets. showUser returns what it may show of a user.
func traceConnect(arg []byte, showUser func(string) string) string {
	var doc map[string]any
	if json.Unmarshal(arg, &doc) != nil {
		return "(malformed)" // do not log the text, because it may contain secrets
	}
	for field, v := range doc {
		// Compare field names without regard to case, as JSON decoding does.
		shown := slices.ContainsFunc(connectShown, func(name string) bool { return strings.EqualFold(name, field) })
		switch text, isText := v.(string); {
		case v == nil:
		case !shown:
			doc[field] = secret.Redacted
		case isText && (strings.EqualFold(field, "user") || strings.EqualFold(field, "nkey")):
			doc[field] = showUser(text)
		case isText:
			doc[field] = secret.Mask(text)
		}
	}
	text, err := json.Marshal(doc)
	if err != nil {
		return ""
	}
	return string(text)
}

// traceIn logs an operation of the client.
func (c *client) traceIn(ev *wire.Event) {
	var b []byte
	arg := func(s []byte) {
		if len(s) > 0 {
			b = append(append(b, ' '), s...)
		}
	}
	switch ev.Op {
	case wire.OpPub:
		if ev.HasHdr {
			b = append(b, "HPUB"...)
		} else {
			b = append(b, "PUB"...)
		}
		arg(ev.Subject)
		arg(ev.Reply)
		if ev.HasHdr {
			b = fmt.Appendf(b, " %d", len(ev.Header))
		}
		b = fmt.Appendf(b, " %d", len(ev.Header)+len(ev.Data))
	case wire.OpSub:
		b = append(b, "SUB"...)
		arg(ev.Subject)
		arg(ev.Queue)
		arg(ev.SID)
	case wire.OpUnsub:
		b = append(b, "UNSUB"...)
		arg(ev.SID)
		if ev.Max > 0 {
			b = fmt.Appendf(b, " %d", ev.Max)
		}
	case wire.OpPing:
		b = append(b, "PING"...)
	case wire.OpPong:
		b = append(b, "PONG"...)
	case wire.OpConnect:
		b = append(append(b, "CONNECT "...), traceConnect(ev.Arg, c.claimedName)...)
	case wire.OpOK:
		b = append(b, "+OK"...)
	case wire.OpInfo:
		b = append(append(b, "INFO "...), ev.Arg...)
	case wire.OpErr:
		b = append(append(b, "-ERR "...), ev.Arg...)
	}
	c.trace("<<-", b)
}
