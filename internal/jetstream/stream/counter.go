package stream

import (
	"encoding/json"
	"fmt"
	"math/big"
	"strings"

	"petiole/internal/jetstream/api"
	"petiole/internal/nats/wire"
	"petiole/storage"
)

// In a counter stream each subject is a counter (ADR-49). Its last message holds the total, and a
// header of that message holds each source's share. The machine keeps no other state for counters.

const headerCounterSources = "Nats-Counter-Sources"

// maxCounterLen limits the characters of an increment and of a total. Converting a number takes
// quadratic time, during which other streams wait. Each increment also stores the whole total again.
const maxCounterLen = 1024

// isInteger reports whether s is a decimal integer with an optional sign.
func isInteger(s string) bool {
	if s != "" && (s[0] == '+' || s[0] == '-') {
		s = s[1:]
	}
	return s != "" && strings.Trim(s, "0123456789") == ""
}

// parseCount parses an increment or a total.
func parseCount(s string) (*big.Int, bool) {
	if len(s) > maxCounterLen {
		return nil, false
	}
	return new(big.Int).SetString(s, 10)
}

// totalOf returns the total in a counter's payload.
func totalOf(data []byte) (*big.Int, bool) {
	var body struct {
		Val string `json:"val"`
	}
	if len(data) > 2*maxCounterLen || json.Unmarshal(data, &body) != nil {
		return nil, false
	}
	return parseCount(body.Val)
}

// checkIncrement returns why a published message is not a valid increment, or nil.
func (m *Machine) checkIncrement(p *prepared) *api.Error {
	switch h := &p.h; {
	case h.incr == "":
		return nil
	case !isInteger(h.incr), len(h.incr) > maxCounterLen:
		return api.ErrMessageIncrInvalid
	case !m.cfg.AllowMsgCounter:
		return api.ErrMessageIncrDisabled
	case len(p.msg.Data) > 0:
		return api.ErrMessageIncrPayload
	case h.rollup != "", h.expectedStream != "", h.expectedLastID != "", h.expectedSubj != "", h.hasLastSeq, h.hasSubjSeq:
		return api.ErrMessageIncrInvalid
	}
	return nil
}

// counter is the state of one counter.
type counter struct {
	total   *big.Int
	sources string // JSON: each source's total, by stream and subject; empty if there are none
}

// loadCounter reads a subject's counter. It returns false if the subject's last message is not that
// of a counter.
func (m *Machine) loadCounter(subject string, b *staged) (c counter, ok bool, err error) {
	last, found, err := m.latest(subject, b)
	if _, damaged := storage.Damaged(err); damaged {
		return c, false, nil
	}
	if err != nil || !found {
		return counter{total: new(big.Int)}, err == nil, err
	}
	sources, _ := wire.HeaderValue(last.Header, headerCounterSources)
	c.sources = string(sources)
	c.total, ok = totalOf(last.Data)
	return c, ok && (len(sources) == 0 || json.Valid(sources)), nil
}

// increment turns a published increment into the message that holds the new total.
func (m *Machine) increment(p *prepared, b *staged, r *Result) error {
	by, ok := parseCount(p.h.incr)
	if !ok {
		r.Refused = api.ErrMessageIncrMissing // checkIncrement has refused invalid values
		return nil
	}
	c, ok, err := m.loadCounter(p.msg.Subject, b)
	if !ok {
		r.Refused = api.ErrMessageCounterBroken
		return err
	}
	c.total.Add(c.total, by)
	r.Total, ok = c.writeTo(&p.msg)
	if !ok {
		r.Refused = api.ErrStreamMessageExceedsMaximum
	}
	return nil
}

// writeTo puts the counter into a message. It returns the total, and false if that is too long.
func (c *counter) writeTo(msg *storage.Message) (string, bool) {
	total := c.total.String()
	msg.Data = fmt.Appendf(nil, `{"val":"%s"}`, total)
	// Only the stream writes this header. A publisher could otherwise forge shares, or make each later
	// increment store 64 KiB.
	if _, has := wire.HeaderValue(msg.Header, headerCounterSources); has {
		msg.Header = wire.WithoutHeader(nil, msg.Header, headerCounterSources)
	}
	if c.sources != "" {
		msg.Header = wire.WithHeader(nil, msg.Header, headerCounterSources, c.sources)
	}
	return total, len(total) <= maxCounterLen
}

// addSourced is [Machine.addShare] for a message of a source, which its header names.
func (m *Machine) addSourced(msg *storage.Message) (bool, error) {
	value, _ := wire.HeaderValue(msg.Header, HeaderStreamSource)
	fields, subject := strings.Split(string(value), " "), msg.Subject // stream, sequence, filters, destinations, subject
	if len(fields) > 4 {
		subject = fields[4]
	}
	return m.addShare(msg, fields[0], subject)
}

// addShare turns a message with the total of an origin's counter into one with this stream's total.
// The increment is the change since that origin's previous total, so a missed or repeated message
// does no harm. addShare returns false if the message cannot be counted.
func (m *Machine) addShare(msg *storage.Message, origin, subject string) (bool, error) {
	incr, _ := wire.HeaderValue(msg.Header, HeaderIncr)
	share, ok := totalOf(msg.Data)
	if !ok || !isInteger(string(incr)) {
		return false, nil
	}
	c, ok, err := m.loadCounter(msg.Subject, nil)
	var sources map[string]map[string]string
	if !ok || c.sources != "" && json.Unmarshal([]byte(c.sources), &sources) != nil {
		return false, err
	}
	if sources == nil {
		sources = map[string]map[string]string{}
	}
	if sources[origin] == nil {
		sources[origin] = map[string]string{}
	}
	by := new(big.Int).Set(share)
	if previous, ok := parseCount(sources[origin][subject]); ok {
		by.Sub(by, previous)
	}
	sources[origin][subject] = share.String()
	encoded, _ := json.Marshal(sources) // cannot fail for strings
	c.total, c.sources = c.total.Add(c.total, by), string(encoded)
	msg.Header = wire.ReplaceHeader(nil, msg.Header, HeaderIncr, by.String())
	_, ok = c.writeTo(msg)
	return ok && len(msg.Header) <= maxHeader, nil
}
