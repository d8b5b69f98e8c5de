package mqtt

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"

	"petiole/internal/mqtt/packet"
	"petiole/internal/nats/broker"
	"petiole/internal/nats/topic"
	"petiole/internal/nats/wire"
)

// This file handles SUBSCRIBE and UNSUBSCRIBE.

// subscription is one topic filter of a client.
type subscription struct {
	text   string // the filter as the client wrote it
	filter topic.Filter
	// packed holds the options and the identifier. A repeated SUBSCRIBE replaces them in place, so that
	// no message is missed.
	packed atomic.Uint64
	ended  atomic.Bool
	owed   atomic.Bool // see conn.retryPass
	// liveFrom is the place of the first retained message that a subscription of a session that is
	// not persistent gets as a live one. It is 0 if that is unknown.
	liveFrom atomic.Uint64
	unstored atomic.Pointer[[]*wire.Event] // see conn.findUnstored
	places   []*broker.ConnSubscription    // its entries in the subject index; they belong to the read loop
	links    *linkWatch                    // nil unless it gets the states of links
}

// terms returns the subscription's options and its identifier, which is 0 if it has none.
func (s *subscription) terms() (packet.Options, uint32) {
	v := s.packed.Load()
	return packet.Options(v), uint32(v >> 8)
}

func (s *subscription) setTerms(options packet.Options, id uint32) {
	s.packed.Store(uint64(id)<<8 | uint64(options))
}

func (s *subscription) close() {
	s.ended.Store(true)
	if s.links != nil {
		s.links.stop()
	}
	for _, place := range s.places {
		place.Close()
	}
	s.places = nil
}

// checkFilters returns an error if a filter in a SUBSCRIBE or UNSUBSCRIBE is malformed.
func checkFilters(p *packet.Packet) error {
	for text := range p.Filters() {
		if _, err := topic.ParseFilter(text); err != nil {
			return breach(packet.MalformedPacket, "%v", err)
		}
	}
	return nil
}

func (c *conn) onSubscribe(p *packet.Packet) error {
	if err := checkFilters(p); err != nil {
		return err
	}
	id, _ := p.Properties.Int(packet.SubscriptionID)
	var results []packet.Reason
	var wantRetained []*subscription
	var changes []request
	c.outbox.hold()
	defer c.outbox.release()
	for text, options := range p.Filters() {
		options = c.bridgeOptions(text, options)
		if options.QoS() == 2 && c.srv.opts.Load().DowngradeQoS2 {
			options-- // the QoS is in the lowest bits
		}
		existed := c.subs[string(text)] != nil
		sub, err := c.subscribe(string(text), c.stored.interim(string(text), options), id, 0)
		if err != nil {
			if existed && c.subs[string(text)] == nil { // it has ended
				changes = append(changes, request{text: string(text)})
			}
			c.srv.warn("MQTT subscription refused", "account", c.acc.Name(), "mqtt_client", c.id, "filter", string(text), "reason", err)
			results = append(results, subackReason(err))
			continue
		}
		results = append(results, packet.Reason(options.QoS()))
		c.noteSubscribed(options.QoS())
		retained := sub.filter.Share == "" && options.SendsRetained(existed)
		if retained && existed && c.stored != nil {
			retained = c.stored.hasRetained(sub)
		}
		changes = append(changes, request{sub.text, options, id, retained})
		if retained {
			wantRetained = append(wantRetained, sub)
		}
	}
	if c.stored != nil && !c.stored.store(changes) {
		return nil
	}
	c.settle()
	c.findUnstored(wantRetained)
	c.markLive(wantRetained)
	c.client.Send(packet.AppendSuback(nil, c.version, p.ID, results, nil))
	c.catchUp.add(c, wantRetained)
	c.announce()
	return nil
}

// settle waits until publishers on all nodes find the client's subscriptions.
func (c *conn) settle() {
	if c.opts.Settle == nil {
		return
	}
	ctx, cancel := context.WithTimeout(c.client.Context(), c.opts.Timeout)
	defer cancel()
	c.client.Wait(func() { c.opts.Settle(ctx, c.acc.Name(), c.stored != nil) })
}

var (
	errReserved     = errors.New("the topic is reserved for the server")
	errLongFilter   = errors.New("the filter is longer than max_control_line")
	errLargeSession = errors.New("the session's filters exceed a 64th of max_queue_store; use wildcards, or raise it")
	errManyFilters  = fmt.Errorf("the client has %d filters, or %d MiB of them; use wildcards, or set max_subscriptions", maxFilters, maxFilterTotal>>20)
)

// maxFilterBytes limits the filters of a persistent session. They outlive the connection, take many times their size
// in memory, and are saved whole at each change.
func (s *Server) maxFilterBytes() int { return int(min(max(s.maxQueue.Load()/64, 256<<10), 1<<30)) }

// A filter takes about a kilobyte of memory, and a long one more. These limits hold unless max_subscriptions is set.
const (
	maxFilters     = 100_000
	maxFilterTotal = 8 << 20 // bytes
)

// checkRoom returns an error if the client may have no further filter such as text. A resumed session keeps what it has.
func (c *conn) checkRoom(text string) error {
	most, total := c.client.MaxSubscriptions(), c.filterBytes+len(text)
	switch {
	case most != 0 && len(c.subs) >= most:
		return wire.ErrMaxSubs
	case !c.accepted:
		return nil
	case c.persistent && total > c.srv.maxFilterBytes():
		return errLargeSession
	case most == 0 && !c.persistent && (len(c.subs) >= maxFilters || total > maxFilterTotal):
		return errManyFilters
	}
	return nil
}

func subackReason(err error) packet.Reason {
	switch {
	case errors.Is(err, wire.ErrMaxSubs), errors.Is(err, errLargeSession), errors.Is(err, errManyFilters):
		return packet.QuotaExceeded
	case errors.Is(err, errReserved), errors.Is(err, broker.ErrSubscriptionDenied):
		return packet.NotAuthorized
	}
	return packet.TopicFilterInvalid
}

// subscribe adds a subscription or replaces its terms. It sends nothing. stored is the number of the
// subscription's subjects in a resumed session, or 0. It keeps them whatever the permissions.
func (c *conn) subscribe(text string, options packet.Options, id uint32, stored int) (*subscription, error) {
	f, err := c.permittedFilter(text)
	if stored > 0 && errors.Is(err, broker.ErrSubscriptionDenied) {
		c.srv.warn("stored MQTT subscription gets nothing until the permissions allow it again", "account", c.acc.Name(), "mqtt_client", c.id, "filter", text)
		err = nil
	}
	if stored > 1 && err == nil {
		f, err = topic.ParseFilter(text)
	}
	if err != nil {
		return nil, err
	}
	sub := c.subs[text]
	if sub == nil {
		if err := c.checkRoom(text); err != nil {
			return nil, err
		}
		sub = &subscription{text: text, filter: f}
	}
	sub.setTerms(options, id)
	// The server answers $SYS/broker/ by itself, and the queue is the member for persistent sessions.
	if !topic.BrokerStatus(f.Subject) && (f.Share == "" || !c.persistent) {
		if err := c.enterIndex(sub); err != nil {
			sub.close()
			c.unsubscribe(text)
			return nil, err
		}
	}
	if c.subs[text] == nil {
		c.filterBytes += len(text)
		if topic.BrokerStatus(f.Subject) && !c.isRemoteFilter(text) {
			sub.links = c.watchLinks(sub)
			c.refreshStatus(sub, nil)
		}
	}
	c.setSubscription(text, sub)
	return sub, nil
}

// setSubscription changes c.subs. A nil sub removes the filter.
func (c *conn) setSubscription(text string, sub *subscription) {
	c.subsMu.Lock()
	defer c.subsMu.Unlock()
	switch {
	case sub == nil:
		delete(c.subs, text)
	case c.subs == nil:
		c.subs = map[string]*subscription{text: sub}
	default:
		c.subs[text] = sub
	}
}

// permittedFilter maps a filter that the client may subscribe to. The result has no Parent if the
// client may not subscribe to that.
func (c *conn) permittedFilter(text string) (topic.Filter, error) {
	f, err := topic.ParseFilter(text)
	switch {
	case err != nil, c.isRemoteFilter(text):
	case len(f.Subject)+len(f.Share) > c.client.Limits().ControlLine:
		err = errLongFilter
	case topic.Reserved(f.Subject) && (!topic.BrokerStatus(f.Subject) || f.Share != ""):
		err = errReserved
	default:
		err = c.client.MaySubscribe(f.Subject, f.Share)
	}
	if f.Parent != "" && c.client.MaySubscribe(f.Parent, f.Share) != nil {
		f.Parent = ""
	}
	return f, err
}

// enterIndex adds the subscription's subjects to the account's index, unless they are there.
func (c *conn) enterIndex(sub *subscription) error {
	f := sub.filter
	for _, subject := range f.Subjects()[len(sub.places):] {
		place, err := c.client.Subscribe(subject, f.Queue(), f.Share, sub)
		if err != nil {
			return err
		}
		sub.places = append(sub.places, place)
	}
	return nil
}

func (c *conn) onUnsubscribe(p *packet.Packet) error {
	if err := checkFilters(p); err != nil {
		return err
	}
	var results []packet.Reason
	var changes []request
	for text := range p.Filters() {
		changes = append(changes, request{text: string(text)})
		result := packet.NoSubscriptionExisted
		if c.unsubscribe(string(text)) {
			result = packet.Success
		}
		results = append(results, result)
	}
	if c.stored != nil && !c.stored.store(changes) {
		return nil
	}
	c.client.Send(packet.AppendUnsuback(nil, c.version, p.ID, results, nil))
	return nil
}

// unsubscribe ends a subscription, and reports whether it existed.
func (c *conn) unsubscribe(text string) bool {
	sub := c.subs[text]
	if sub != nil {
		sub.close()
		c.setSubscription(text, nil)
		c.filterBytes -= len(text)
	}
	return sub != nil
}

func (c *conn) unsubscribeAll() {
	for text := range c.subs {
		c.unsubscribe(text)
	}
}
