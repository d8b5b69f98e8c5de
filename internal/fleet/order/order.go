// Package order has orders, their receipts and their states as plain values. An order stays in its stream at the hub
// until a receipt closes it. The design is in hub/orders/README.md.
package order

import (
	"strconv"
	"strings"
	"time"

	"petiole/internal/base/subject"
	"petiole/internal/fleet/plan"
	"petiole/internal/nats/mqttheader"
	"petiole/internal/nats/topic"
	"petiole/internal/nats/wire"
	"petiole/storage"
)

// ID names an order. The time tells it from one to which a restored stream has given the same number.
type ID struct {
	Number uint64 // the sequence in its stream
	Sent   int64  // when the hub stored it, in Unix nanoseconds
}

// Order is an order without its content.
type Order struct {
	ID
	Subject string        // at the hub
	Expiry  time.Duration // its MQTT Message Expiry; 0: none
}

// Of returns the order that m is. It shares no memory with m.
func Of(m *storage.Message) Order {
	o := Order{ID: ID{m.Seq, m.Time}, Subject: strings.Clone(m.Subject)}
	value, _ := wire.HeaderValue(m.Header, mqttheader.Expiry)
	if seconds, err := strconv.ParseUint(string(value), 10, 32); err == nil {
		o.Expiry = time.Duration(max(seconds, 1)) * time.Second
	}
	return o
}

// SentAt returns when the hub stored the order.
func (id ID) SentAt() time.Time { return time.Unix(0, id.Sent).UTC() }

// Deadline returns the time from which no edge with that `within` offers the order.
func (o Order) Deadline(within time.Duration) time.Time {
	if o.Expiry > 0 {
		within = min(within, o.Expiry)
	}
	return o.SentAt().Add(within)
}

// MaxAhead is how far an order's time may be ahead of a clock that is right.
const MaxAhead = time.Hour

// ConfirmWithin is how long a cancellation waits for linked edges to confirm it.
const ConfirmWithin = 5 * time.Second

// Within returns how long the orders of an import may wait. office is the limit of a site's head office, or 0.
func Within(im plan.Import, office time.Duration) time.Duration {
	if office > 0 {
		return min(im.Orders.Within.Value(), office)
	}
	return im.Orders.Within.Value()
}

// Addressee is the one party that may get an order. Only one of its fields is set.
type Addressee struct {
	User     string
	ClientID string
}

func (a Addressee) String() string { return a.User + a.ClientID }

// Local returns the subject at the edge, for an order that matches the import's filter.
func Local(im plan.Import, subj string) string { return strings.TrimPrefix(subj, im.From()+".") }

// AddresseeOf returns whom an order is for. It reports false if the subject does not match the import's `to`.
func AddresseeOf(im plan.Import, subj string) (Addressee, bool) {
	local := Local(im, subj)
	pattern, placeholder, at := im.Orders.Pattern()
	name, hasTopic := topic.AppendName(nil, local)
	if !hasTopic || !subject.Matches(pattern, local) {
		return Addressee{}, false
	}
	if at < 0 {
		return Addressee{User: im.Orders.User}, true
	}
	level := strings.Split(string(name), "/")[at] // a topic has the name as it is, and a subject escapes it
	if placeholder == plan.ByUser {
		return Addressee{User: level}, level != ""
	}
	return Addressee{ClientID: level}, level != ""
}
