package bridge

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"petiole/internal/base/health"
	"petiole/internal/mqtt"
	"petiole/internal/mqtt/packet"
)

// This file makes the subscriptions of both sessions follow the configuration.

// The options of subscriptions. All but the first need MQTT 5.
const (
	atQoS1            packet.Options = 0x01
	retainAsPublished packet.Options = 0x08
	retainedIfNew     packet.Options = 0x10
	noRetained        packet.Options = 0x20
)

// changeEvery spaces out the requests to the other broker. Azure Event Grid allows five a second.
const changeEvery = time.Second / 4

// change subscribes to one filter at e, or unsubscribes. It returns the result of a SUBSCRIBE.
func (s *splice) change(ctx context.Context, e *end, t packet.Type, filter string, options packet.Options) (packet.Reason, error) {
	const id = 1 // the other broker has no message in flight, and this server does not mind
	remote := e == &s.remote
	if remote && s.refusals.filters[filter] >= strikes {
		return packet.UnspecifiedError, nil
	}
	if remote {
		if err := s.idle(ctx, time.Until(s.changed.Add(changeEvery))); err != nil {
			return 0, err
		}
		s.changed = time.Now()
	}
	e.send(packet.AppendFilters(nil, e.version, t, id, []string{filter}, options))
	ack, err := s.await(ctx, e, t+1) // each answer has the next number
	if err != nil {
		if remote { // some brokers refuse a filter by closing
			s.refusals.filters[filter]++
			s.learnt = true
		}
		return 0, fmt.Errorf("%w, after %v of %q", err, t, filter)
	}
	if remote {
		delete(s.refusals.filters, filter)
	}
	if len(ack.Payload) == 0 {
		return packet.UnspecifiedError, nil
	}
	return packet.Reason(ack.Payload[0]), nil
}

// changeAll is like change for several filters, whose results do not matter.
func (s *splice) changeAll(ctx context.Context, e *end, t packet.Type, filters []string, options packet.Options) error {
	for _, filter := range filters {
		if _, err := s.change(ctx, e, t, filter, options); err != nil {
			return err
		}
	}
	return nil
}

// subscribe subscribes at QoS 1, and notes what e does not grant. It returns the filters that e refuses.
func (s *splice) subscribe(ctx context.Context, e *end, filters []string, options packet.Options, remedy string) (refused []string, _ error) {
	for _, filter := range filters {
		switch result, err := s.change(ctx, e, packet.Subscribe, filter, atQoS1|options); {
		case err != nil:
			return nil, err
		case result.Failed():
			refused = append(refused, filter)
			s.lack(fmt.Sprintf("%s refuses the subscription to %q: %s", e.name, filter, remedy))
		case result == packet.Success:
			s.lack(fmt.Sprintf("%s grants only QoS 0 for %q, so an outage loses messages: allow QoS 1 there", e.name, filter))
		}
	}
	return refused, nil
}

// subscribeOut gets retained messages only for a new filter, so that a reconnection repeats none.
func (s *splice) subscribeOut(ctx context.Context) error {
	options := noRetained
	if s.Retain {
		options = retainAsPublished | retainedIfNew
	}
	unreadable, err := s.subscribe(ctx, &s.local, s.Out, options, "let the user `as` read it")
	if err != nil {
		return err
	}
	s.state.subscribe(unreadable)
	return s.pruneOut(ctx)
}

// pruneOut ends the subscriptions that have left `out`. That would discard their backlogs, so it waits until nothing is queued.
func (s *splice) pruneOut(ctx context.Context) error {
	session := s.session()
	if session.Backlog() > 0 {
		return nil
	}
	stale := slices.DeleteFunc(session.Filters, func(filter string) bool {
		return slices.Contains(s.Out, filter) || strings.HasPrefix(filter, mqtt.RemoteFilterPrefix)
	})
	return s.changeAll(ctx, &s.local, packet.Unsubscribe, stale, 0)
}

// subscribeIn makes the subscriptions at the other broker equal to `in`. MQTT cannot list them, so the session here
// has a record of each. A record is written before its subscription begins, and removed after that has ended.
func (s *splice) subscribeIn(ctx context.Context, resumed bool) error {
	var had, stale []string
	for _, record := range s.session().Filters {
		filter, ok := strings.CutPrefix(record, mqtt.RemoteFilterPrefix)
		if ok && slices.Contains(s.In, filter) {
			had = append(had, filter)
		} else if ok && !strings.HasPrefix(record, endingRecord) && !strings.HasPrefix(record, ownRecord) {
			stale = append(stale, filter)
		}
	}
	if len(had) > 0 && !resumed {
		const text = "bridge %s has found no session at %s, so it has missed what was published there on %q while it was away: " +
			"publish that again, and let the broker keep sessions for longer"
		s.report(health.BridgeSessionLost.New(text, s.Name, s.URL, had), 0)
	}
	if err := s.changeAll(ctx, &s.local, packet.Subscribe, records(s.In), noRetained); err != nil {
		return err
	}
	s.in.drained = true
	if len(had) > 0 {
		if err := s.drainQueue(ctx); err != nil {
			return fmt.Errorf("the broker does not answer a ping: %w", err)
		}
	}
	s.in.subscribed = true
	var options packet.Options
	if s.remote.version == packet.V5 {
		options = noRetained
	}
	// Subscribe even in a resumed session: the connection that created it may have ended before its SUBSCRIBE.
	if _, err := s.subscribe(ctx, &s.remote, s.In, options, "permit it there"); err != nil {
		return err
	}
	if err := s.changeAll(ctx, &s.remote, packet.Unsubscribe, stale, 0); err != nil {
		return err
	}
	return s.changeAll(ctx, &s.local, packet.Unsubscribe, records(stale), 0)
}

// drainWithin limits how long the other broker's queue delays the subscriptions, and with them `out`.
const drainWithin = 10 * time.Second

// drainQueue takes the messages that the other broker has queued, whatever their flags. It sends only a window of them at
// a time, so the queue is empty once it has read all acknowledgements, and sends nothing before the answer to a ping.
func (s *splice) drainQueue(ctx context.Context) error {
	for began := time.Now(); time.Since(began) < drainWithin; {
		before := s.remote.messages
		if err := s.awaitBehind(ctx, &s.remote, func() bool { return s.unponged == 0 }); err != nil {
			return err
		}
		s.ping()
		if err := s.awaitBehind(ctx, &s.remote, func() bool { return !s.pinging }); err != nil {
			return err
		}
		if s.remote.messages == before && len(s.in.owed) == 0 && !s.in.needsPing() {
			return nil
		}
		if err := s.pump(ctx, watchEvery, func() bool { return len(s.in.owed) == 0 }); err != nil && !errors.Is(err, errTimeout) {
			return err
		}
	}
	s.in.drained = false
	return nil
}

func records(filters []string) (list []string) {
	for _, filter := range filters {
		list = append(list, mqtt.RemoteFilterPrefix+filter)
	}
	return list
}
