package deliver

import (
	"cmp"
	"context"
	"slices"
	"time"

	"petiole/internal/base/retry"
	"petiole/internal/jetstream/service"
	"petiole/internal/nats/access/accounts"
	"petiole/internal/nats/broker"
)

// Query asks a node whether its subscribers have room for a batch.
type Query struct {
	Stream   accounts.StreamID   `json:"stream"`
	Subjects map[string][]string `json:"subjects"` // of the batch, by account
	// Absentees asks for [service.Room.Awaited].
	Absentees bool `json:"absentees,omitempty"`
	// Patterns are all that the deliverer publishes in the stream's account. They ask for [service.Room.Listened].
	Patterns []string `json:"patterns,omitempty"`
}

// Answer is a node's response to a [Query].
type Answer struct {
	service.Room
	Node     string   `json:"node"`
	Queues   []string `json:"queues,omitempty"`   // the accounts whose sessions it covers
	Delivers []string `json:"delivers,omitempty"` // the node's own [Spec.Subjects] for the stream
	QoS1     bool     `json:"qos1,omitempty"`     // the node's own [Spec.Queues]
	Replica  bool     `json:"replica,omitempty"`  // the node has the stream
}

// fullRoom returns the limits of the largest batch. Its messages share one sync.
func fullRoom() service.Room { return service.Room{Msgs: 1024, Bytes: 1 << 20} }

func narrow(a, b service.Room) service.Room {
	return service.Room{
		Slow:     cmp.Or(a.Slow, b.Slow),
		Msgs:     min(a.Msgs, b.Msgs),
		Bytes:    min(a.Bytes, b.Bytes),
		Heard:    a.Heard || b.Heard,
		Awaited:  a.Awaited || b.Awaited,
		Away:     cmp.Or(a.Away, b.Away),
		Listened: a.Listened || b.Listened,
	}
}

// AnswerForClients is [Set.Answer] for a node without JetStream.
func AnswerForClients(b *broker.Server, q *Query) Answer {
	a := Answer{Room: fullRoom(), Node: b.Name()}
	if acc, _ := b.Lookup(q.Stream.Account); acc != nil {
		a.Listened = acc.HasListener(q.Patterns)
	}
	for account, subjects := range q.Subjects {
		if acc, _ := b.Lookup(account); acc != nil && a.Slow == "" {
			a.Slow = acc.SlowSubscriber(subjects, service.StuckAfter)
			a.Heard = a.Heard || acc.HasSubscriber(subjects)
		}
	}
	return a
}

// Answer judges this node's clients, and the sessions whose queues it leads.
func (s *Set) Answer(q *Query) Answer {
	a := AnswerForClients(s.o.Broker, q)
	for account, subjects := range q.Subjects {
		if room, ok := s.o.Engine.SessionRoom(account, subjects, q.Patterns); ok {
			room.Awaited = q.Absentees && s.o.Engine.AbsentSession(account, subjects) != ""
			a.Room = narrow(room, a.Room)
			a.Queues = append(a.Queues, account)
		}
	}
	_, a.Replica = s.o.Engine.StreamOf(q.Stream.Account, q.Stream.Name)
	if d := s.find(q.Stream); d != nil {
		spec := d.spec.Load()
		a.Delivers, a.QoS1 = spec.Subjects, spec.Queues
	}
	return a
}

// returnWithin is how long after a start a deliverer waits for its first subscriber. A backlog often arrives
// before the clients are back: Paho's pause between two attempts grows to two minutes.
const returnWithin = 150 * time.Second

// askRoom sets d.room from the answers of all nodes about a batch.
func (d *deliverer) askRoom(ctx context.Context, spec *Spec, b *batch) error {
	subjects := b.subjects()
	q := &Query{Stream: d.id, Subjects: d.acc.WithImports(subjects), Absentees: spec.CheckBridges != nil}
	if d.room.Away != "" {
		q.Patterns = slices.Concat(spec.Subjects, subjects) // a mapping may lead elsewhere
	}
	room := d.set.Answer(q).Room
	differs := ""
	if spec.AskNodes != nil {
		answers, err := spec.AskNodes(ctx, q)
		if err != nil {
			return err
		}
		for _, a := range answers {
			room = narrow(room, a.Room)
			same := slices.Equal(a.Delivers, spec.Subjects) && a.QoS1 == spec.Queues
			if a.Replica && !same {
				differs = a.Node
			}
		}
	}
	if atHub := spec.Edge == ""; atHub && !room.Listened { // the messages can wait in the stream at nobody's cost
		room.Slow = cmp.Or(room.Slow, room.Away)
	}
	if room.Heard {
		d.term.awaitsReturn = false
	} else if d.term.awaitsReturn && len(subjects) > 0 && time.Since(d.set.began) < returnWithin {
		room.Slow = cmp.Or(room.Slow, "its subscribers to reconnect")
	}
	d.room = room
	d.paused.set(room.Slow)
	d.differs.set(differs)
	return nil
}

// awaitRoom repeats askRoom while a subscriber is slow. It gives up after a second, because the stream may have changed.
func (d *deliverer) awaitRoom(ctx context.Context, spec *Spec, b *batch) error {
	var pause retry.Backoff
	for began := time.Now(); ; {
		err := d.askRoom(ctx, spec, b)
		if err != nil || d.room.Slow == "" {
			return err
		}
		if time.Since(began) > time.Second {
			return nil
		}
		if !retry.Sleep(ctx, pause.Next(2*time.Millisecond, 100*time.Millisecond)) {
			return nil
		}
	}
}

// fits reports whether the subscribers have room for a batch that was cut to d.room.
func (d *deliverer) fits(ctx context.Context, spec *Spec, b *batch) (bool, error) {
	limits := d.room
	if err := d.awaitRoom(ctx, spec, b); err != nil {
		return false, err
	}
	shrunk := d.room.Msgs < limits.Msgs || d.room.Bytes < limits.Bytes
	return d.room.Slow == "" && !shrunk, nil
}
