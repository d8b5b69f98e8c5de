package orders

import (
	"cmp"
	"fmt"
	"strings"
	"testing"
	"time"

	"petiole/internal/fleet"
	"petiole/internal/fleet/logins"
	"petiole/internal/fleet/order"
	"petiole/internal/fleet/plan"
	"petiole/internal/nats/broker"
)

var sent = time.Date(2027, 1, 4, 12, 0, 0, 0, time.UTC)

// bookWith returns a list of open orders with an order for each subject. The edges a and b have their own orders, and c and d are a pair.
func bookWith(subjects ...string) *openOrders {
	routes := order.Routes{}
	for edge, from := range map[string]string{"a": "a", "b": "b", "c": "pair", "d": "pair"} {
		routes.Add(order.Route{Edge: edge, Import: plan.OrdersImport("orders."+from, plan.Orders{To: "cmd.{user}.>", Within: "1h"})})
	}
	b := newOpenOrders()
	b.usePlans(&plans{}, routes, 0)
	for i, subj := range subjects {
		b.add(order.Order{Number: uint64(i + 1), Sent: sent.UnixNano(), Subject: "orders." + subj})
	}
	return b
}

func TestBookTakesReceipts(t *testing.T) {
	const subj = "a.cmd.press.job"
	from := func(sender string, outcome order.Outcome, why string) record {
		r := order.Receipt{Number: 1, Sent: sent, Outcome: outcome, Edge: sender, Addressee: "press", Code: 135, Why: why}
		return record{Receipt: r, Subject: "orders." + subj, Sender: sender}
	}
	received, refused, unanswered := from("a", order.OutcomeReceived, ""), from("a", order.OutcomeRefused, ""), from("a", order.OutcomeUnanswered, "")
	earlier := received
	earlier.Sent = sent.Add(-time.Hour)
	const mayHaveRun = "; it was offered, so it may have run"
	for name, c := range map[string]struct {
		receipts []record
		last     effect
		want     string // "" if the order is closed
	}{
		"none":                   {nil, effect{}, "waiting: at a, for press"},
		"received":               {[]record{received}, effect{closes: true}, ""},
		"twice":                  {[]record{received, received}, effect{mayRepeat: true}, ""},
		"cancelled":              {[]record{from("", order.OutcomeCancelled, "")}, effect{closes: true}, ""},
		"refused":                {[]record{refused}, effect{}, "not delivered: refused by press at a, with code 135"},
		"received after that":    {[]record{refused, received}, effect{closes: true, mayRepeat: true}, ""},
		"unanswered":             {[]record{unanswered}, effect{}, "waiting: at a, for press" + mayHaveRun},
		"and then received":      {[]record{unanswered, received}, effect{closes: true}, ""},
		"unanswered too late":    {[]record{received, unanswered}, effect{}, ""},
		"given up":               {[]record{unanswered, from("a", order.OutcomeRefused, "no answer")}, effect{}, "not delivered: no answer" + mayHaveRun},
		"this site's verdict":    {[]record{from("", order.OutcomeRefused, "too late")}, effect{}, "not delivered: too late"},
		"from another edge":      {[]record{from("b", order.OutcomeReceived, "")}, effect{}, "not delivered: b says that it was received, but does not take this subject"},
		"from nobody":            {[]record{from("", order.OutcomeReceived, "")}, effect{}, "not delivered: an unnamed edge says that it was received, but does not take this subject"},
		"for a forgotten number": {[]record{earlier}, effect{mayRepeat: true}, "waiting: at a, for press"},
	} {
		b := bookWith(subj)
		var last effect
		for _, r := range c.receipts {
			last = b.apply(&r)
		}
		var got string
		var failing uint64
		for e := range b.open {
			v := e.judge(b.path(e.Subject), sent, func(string) order.Link { return order.Link{Online: true, Through: 1} })
			got = fmt.Sprintf("%s: %s", v.State, v.Why)
			if v.Fails {
				failing++
			}
		}
		if counted := b.orderCounts(sent).failing; got != c.want || last != c.last || counted != failing {
			t.Errorf("%s: %q after %+v with %d failing; want %q after %+v", name, got, last, counted, c.want, c.last)
		}
	}
}

func TestBookCountsItsOrders(t *testing.T) {
	b := bookWith("a.cmd.press.x", "nowhere.cmd.press.x", "a.cmd.press.y", "b.cmd.press.x")
	for age, want := range map[time.Duration]string{
		0:              "4 open, failing [2], 1 unrefused, 2 awaited, ahead false",
		time.Hour:      "4 open, failing [1 2 3 4], 4 unrefused, 0 awaited, ahead false",
		-2 * time.Hour: "4 open, failing [2], 1 unrefused, 2 awaited, ahead true",
	} {
		c := b.orderCounts(sent.Add(age))
		got := fmt.Sprintf("%d open, failing %v, %d unrefused, %d awaited, ahead %t", c.open, c.oldest, c.unrefused, len(c.awaited), !c.ahead.IsZero())
		if got != want {
			t.Errorf("after %v: %s, want %s", age, got, want)
		}
	}
}

func TestMachineIsKnownElsewhere(t *testing.T) {
	for _, c := range []struct{ from, edges, want string }{
		{"a", "a= b=press", "b"},
		{"a", "a=lathe b=lathe,press,press", "b"},
		{"a", "a=press b=", ""},
		{"a", "a=press b=press", ""},
		{"a", "a= b=", ""},
		{"a", "a= b=press c=press", ""},
		{"a", "b=press", ""}, // a does not report its logins
		{"pair", "c= d=press", ""},
		{"pair", "c= d= a=press", "a"},
		{"nowhere", "a=press", ""},
	} {
		var edges []fleet.Edge
		for text := range strings.FieldsSeq(c.edges) {
			name, users, _ := strings.Cut(text, "=")
			e := fleet.Edge{Name: name, Logins: &logins.Usage{}}
			for user := range strings.SplitSeq(users, ",") {
				e.Logins.Uses = append(e.Logins.Uses, logins.Use{User: cmp.Or(user, "screen")})
			}
			edges = append(edges, e)
		}
		path := bookWith().path("orders." + c.from + ".cmd.press.job")
		if got, _ := homesOf(edges, broker.GlobalAccount).elsewhere(path); got != c.want {
			t.Errorf("an order for %s with %s: at %q, want %q", c.from, c.edges, got, c.want)
		}
	}
}
