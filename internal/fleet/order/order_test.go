package order

import (
	"fmt"
	"strings"
	"testing"
	"time"
	"unicode/utf8"

	"petiole/internal/fleet/logins"
	"petiole/internal/fleet/plan"
	"petiole/internal/nats/topic"
	"petiole/storage"
)

func entry(from, to, user string) plan.Import {
	return plan.OrdersImport(from, plan.Orders{To: to, User: user, Within: "1h"})
}

func TestAddressee(t *testing.T) {
	for _, c := range []struct {
		to, user, topic string
		want            Addressee
	}{
		{"cmd.{user}.>", "", "orders/gw/cmd/press/job", Addressee{User: "press"}},
		{"cmd.{user}.>", "", "orders/gw/cmd/line.1@plant/job", Addressee{User: "line.1@plant"}},
		{"*.{client}", "", "orders/gw/x/plc 7", Addressee{ClientID: "plc 7"}},
		{"cmd.>", "mes", "orders/gw/cmd/press", Addressee{User: "mes"}},
		{"cmd.{user}.>", "", "orders/gw/cmd/press", Addressee{}},
		{"cmd.{user}.>", "", "orders/gw/cmd//job", Addressee{}},
		{"cmd.{user}.>", "", "orders/gw/comd/press/job", Addressee{}},
	} {
		got, ok := AddresseeOf(entry("orders.gw", c.to, c.user), string(topic.AppendSubject(nil, c.topic)))
		if got != c.want || ok != (c.want != Addressee{}) {
			t.Errorf("%s with %s: %+v, %v", c.topic, c.to, got, ok)
		}
	}
}

func TestJudge(t *testing.T) {
	sent := time.Date(2027, 1, 4, 12, 0, 0, 0, time.UTC)
	routes := Routes{}
	routes.Add(Route{Edge: "gw", Import: entry("orders.gw", "cmd.{user}.>", ""), Clients: &logins.Set{Users: []logins.User{{Name: "press"}}}})
	routes.Add(Route{Edge: "gone", Import: entry("orders.gone", "cmd.{user}.>", ""), Revoked: true})
	routes.Add(Route{Edge: "hull", Import: entry("orders.hull", "", "")})
	routes.Add(Route{Edge: "york", Import: entry("orders.york", "", ""), Plain: true})
	fetched, away := Link{Online: true, Through: 5}, Link{Through: 4, Seen: sent.Add(-time.Second)}
	for _, c := range []struct {
		subject string
		age     time.Duration
		link    Link
		want    string
	}{
		{"gw.cmd.press.a", time.Minute, fetched, "waiting false at gw, for press"},
		{"gw.cmd.press.a", time.Minute, away, "waiting false at the hub, for gw"},
		{"gw.cmd.press.a", time.Minute, Link{Online: true, Through: 9, Held: true}, "waiting false at the hub, for gw"},
		{"gw.cmd.press.a", time.Hour, fetched, "not delivered true press did not acknowledge it in time at gw"},
		{"gw.cmd.press.a", time.Hour, away, "not delivered true gw did not fetch it in time"},
		{"gw.cmd.press.a", time.Hour, Link{Through: 4, Seen: sent}, "waiting true for the answer of gw, which is offline"},
		{"gw.cmd.press.a", time.Minute, Link{Online: true, Through: 5, Owes: true}, "waiting false at gw, for press"},
		{"gw.cmd.press.a", time.Hour, Link{Online: true, Through: 5, Owes: true}, "waiting true for the answer of gw, whose receipts"},
		{"gw.cmd.press.a", 0, Link{Online: true, Refusal: "no"}, "waiting false at the hub, because gw refuses orders: no"},
		{"gw.cmd.press.a", time.Hour, Link{Online: true, Refusal: "no"}, "not delivered true gw refuses orders: no"},
		{"gw.cmd.pres.a", 0, fetched, "not delivered true gw has no user pres"},
		{"gw.job", 0, fetched, "not delivered true its subject names no addressee"},
		{"gw1.cmd.press.a", 0, fetched, "not delivered true no edge takes this subject"},
		{"gone.cmd.press.a", 0, fetched, "not delivered true no edge takes this subject"},
		{"hull.gw.x", time.Minute, fetched, "waiting false at hull"},
		{"hull.gw.x", time.Hour, fetched, "not delivered true hull has sent no receipt in time"},
		{"york.x", 0, fetched, "not delivered true york is no site"},
	} {
		o := Order{ID: ID{5, sent.UnixNano()}, Subject: "orders." + c.subject}
		v := routes.Path(o.Subject, 0).Judge(o, sent.Add(c.age), func(string) Link { return c.link })
		if got := fmt.Sprintf("%s %v %s", v.State, v.Fails, v.Why); !strings.HasPrefix(got, c.want) {
			t.Errorf("%s after %v with %+v: %s; want %s", c.subject, c.age, c.link, got, c.want)
		}
	}
}

func TestTheShortestTimeCounts(t *testing.T) {
	o := Of(&storage.Message{Header: []byte("NATS/1.0\r\nNmqtt-Expiry: 600\r\n\r\n")})
	im := entry("orders.gw", "cmd.>", "mes")
	for office, want := range map[time.Duration]time.Duration{0: 10 * time.Minute, time.Minute: time.Minute} {
		if got := o.Deadline(Within(im, office)).Sub(o.SentAt()); got != want {
			t.Errorf("with %v at head office: %v, want %v", office, got, want)
		}
	}
}

func TestAnAcknowledgementWins(t *testing.T) {
	receipt := func(o Outcome, edge string) Receipt {
		return Receipt{Number: 1, Outcome: o, Edge: edge, Addressee: "press", By: "anna", Code: 135}
	}
	a, b, no, off := receipt(OutcomeReceived, "a"), receipt(OutcomeReceived, "b"), receipt(OutcomeRefused, "a"), receipt(OutcomeCancelled, "")
	silent, laptop, site := receipt(OutcomeUnanswered, "a"), a, Receipt{Outcome: OutcomeRefused, Why: "too late", Through: "hull"}
	laptop.ClientID, a.ClientID = "laptop", "plc"
	for want, receipts := range map[string][]Receipt{
		"received: by press at a":                                                           {a, a},
		"received: by press at b":                                                           {no, b},
		"received: by press at a, and again by press at b":                                  {a, b},
		"received: by press at a, although it was cancelled by anna":                        {off, a},
		"received: by press at a (client plc), and again by press at a (client laptop)":     {silent, a, laptop},
		"cancelled: by anna; it was offered, so it may have run":                            {off, silent},
		"not delivered: too late, says hull":                                                {site},
		"not delivered: not acknowledged by press at a; it was offered, so it may have run": {silent},
		"cancelled: by anna":                                                                {no, off},
		"not delivered: refused by press at a, with code 135":                               {no},
	} {
		if v, _ := Settle(receipts); fmt.Sprintf("%s: %s", v.State, v.Why) != want {
			t.Errorf("%+v, want %s", v, want)
		}
	}
}

func FuzzReceiptKeepsItsOrder(f *testing.F) {
	f.Add([]byte(`{"job":"<a&b>"}`), uint64(1), int64(1799067481500000001))
	f.Add([]byte(strings.Repeat("a", MaxText-1)+"ü\x00\xff"), uint64(1<<63), int64(1))
	f.Fuzz(func(t *testing.T, payload []byte, number uint64, sent int64) {
		order := storage.Message{Seq: number, Time: sent, Subject: "orders.gw.x", Data: payload}
		r := NewReceipt(&order, OutcomeReceived, time.Unix(0, 0))
		got, subj, ok := ReceiptIn(new(r.Message(order.Subject)))
		if !ok || subj != order.Subject || got.ID() != Of(&order).ID || got.Text != TextOf(payload) {
			t.Fatalf("%+v on %q, %v", got, subj, ok)
		}
		if !utf8.ValidString(got.Text) || strings.Contains(got.Text, "\x00") {
			t.Fatalf("PostgreSQL would refuse %q", got.Text)
		}
		if utf8.Valid(payload) && !strings.Contains(string(payload), "\x00") && !strings.HasPrefix(string(payload), got.Text) {
			t.Fatalf("%q is not the beginning of %q", got.Text, payload)
		}
	})
}
