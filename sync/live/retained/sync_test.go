package retained

import (
	"context"
	"encoding/binary"
	"io"
	"log/slog"
	"testing"
	"time"

	"petiole/internal/base/varint"
	"petiole/internal/jetstream/mqttsession"
	"petiole/internal/nats/broker"
	"petiole/internal/nats/wire"
	"petiole/internal/testkit/bubble"
	"petiole/internal/testkit/parttest"
	"petiole/sync/frame"
	"petiole/sync/live/traffic"
)

var discard = slog.New(slog.DiscardHandler)

// values is a Store with one page.
type values []mqttsession.RetainedMessage

func (v values) ReadRetained(string, mqttsession.RetainedQuery) (mqttsession.RetainedPage, error) {
	return mqttsession.RetainedPage{Messages: v}, nil
}

// gate is a Link that refuses the topic "denied".
type gate struct {
	Link
	leaf *broker.Leaf
}

func (g gate) Leaf() *broker.Leaf                                      { return g.leaf }
func (gate) Withholds(*traffic.Entry, string) bool                     { return false }
func (gate) AwaitCrossed(context.Context, *traffic.Entry, uint64) bool { return true }

func (gate) decode(f *frame.Message, m *broker.LeafMsg) string {
	if m.Subject = f.Subject; string(f.Subject) == "denied" {
		return traffic.RefusedPublish
	}
	return ""
}

// A hub takes a value that it lacks, unless that has crossed before and its own clients have changed the topic since.
func TestHubAnswersOffers(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		acc := parttest.Broker(t).Account()
		ours := mqttsession.Message{Subject: "a", Data: []byte("1")}
		same, other := hashOf(&ours), hashOf(&mqttsession.Message{Data: []byte("2")})
		h := NewHub(HubOptions{Store: values{{Message: ours, Place: 5}}, Log: discard, Stopped: func() bool { return false }})
		h.AddClearing(acc.Name(), "cleared")
		g := gate{leaf: acc.NewLeaf(broker.LeafOptions{})}
		r := h.Attach(parttest.Session(t, io.Discard), g, NewMissed(nil, "", ""), "", nil, nil)
		for _, c := range []struct {
			topic       string
			mode        byte
			hash, place uint64
			want        byte
		}{
			{"a", modeNew, same, 5, answerDone},
			{"a", modeMissed, same, 5, answerWant},
			{"a", modeExpiring, same, 5, answerWant},
			{"a", modeNew, other, 4, answerWant},
			{"a", modeAgain, other, 4, answerDone},
			{"a", modeAgain, other, 5, answerWant},
			{"lost", modeAgain, other, 4, answerWant},
			{"cleared", modeAgain, other, 4, answerDone},
			{"cleared", modeNew, other, 4, answerWant},
			{"denied", modeNew, other, 4, answerDone},
		} {
			offer := varint.NewReader(binary.AppendUvarint(binary.AppendUvarint(append(appendField([]byte{0}, c.topic), c.mode), c.hash), c.place))
			if got := r.onOffer(g.decode, &flow{Entry: new(traffic.Entry)}, &offer)[0]; got != c.want {
				t.Errorf("%+v: the answer is %c, want %c", c, got, c.want)
			}
		}
	})
}

// A topic crosses both ways. While the edge's new value is on the line, the hub may still offer the previous one.
func TestEdgeDefersAnOfferWhileItsValueIsUnderWay(t *testing.T) {
	bubble.Test(t, func(t *testing.T) {
		ours := mqttsession.Message{Subject: "a", Data: []byte("new")}
		same, other := hashOf(&ours), hashOf(&mqttsession.Message{Data: []byte("old")})
		g := gate{leaf: parttest.Broker(t).Account().NewLeaf(broker.LeafOptions{})}
		r := NewEdge(values{{Message: ours}}, nil, discard).Attach(parttest.Session(t, io.Discard), g)
		up := r.newFlow(&traffic.Entry{Up: "a", Outbound: true})
		down := r.newFlow(&traffic.Entry{Down: "a", Channel: 1})
		r.flows = map[uint64]*flow{0: up, 1: down}
		answer := func(mode byte, hash uint64) string {
			offer := varint.NewReader(binary.AppendUvarint(binary.AppendUvarint(append(appendField([]byte{0}, "a"), mode), hash), hash))
			return string(r.onOffer(g.decode, down, &offer))
		}
		_, err := r.account().WatchRetained("a", func(m *broker.Msg) { r.onChange(up, m, true) })
		parttest.Equal(t, "the watch", err, nil)
		r.account().RetainedLate(&wire.Event{Subject: []byte("a"), Header: clearHeader, Data: ours.Data})
		parttest.Equal(t, "the edge's own value", answer(modeAgain, same), string(answerDone))
		parttest.Equal(t, "the previous value", answer(modeAgain, other), string(answerLater))
		parttest.Equal(t, "the previous clearing", answer(modeAgain, cleared), string(answerLater))
		parttest.Equal(t, "a change at the hub", answer(modeNew, other), string(answerWant))
		time.Sleep(retryRetained)
		parttest.Equal(t, "a value that the hub still has", answer(modeAgain, other), string(answerWant))
	})
}

func TestEdgeRemembersTopics(t *testing.T) {
	meta, topic := parttest.Meta(t), crossing{7, 8, 9, true, true, true}
	known := NewEdge(nil, meta, discard).known
	known.set("scope ", "alarm.fire", topic)
	parttest.Equal(t, "the save", known.save(false), nil)
	parttest.Equal(t, "the known topics", NewEdge(nil, meta, discard).known.scopes["scope "], map[string]crossing{"alarm.fire": topic})
}

// Only a topic's last message is owed, also after a move to another node.
func TestMissedKeepsTheLastMessage(t *testing.T) {
	old, next := NewMissed(nil, "", ""), NewMissed(nil, "", "")
	add := func(data string) bool {
		var m broker.Msg
		m.Subject, m.Data = []byte("a"), []byte(data)
		return old.Add(&m)
	}
	parttest.Equal(t, "added without a loss", []bool{add("1"), add("2")}, []bool{true, true})
	for _, topic := range old.Take() {
		parttest.Equal(t, "adopted", next.Adopt(topic), true)
	}
	c, _ := next.topics.get(missedScope, "a")
	parttest.Equal(t, "the hash", c.hash, hashOf(&mqttsession.Message{Data: []byte("2")}))
	parttest.Equal(t, "left at the old node", len(old.Take()), 0)
}
