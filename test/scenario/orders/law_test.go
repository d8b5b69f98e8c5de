package orders

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"petiole/hub/orders"
	"petiole/internal/base/health"
	"petiole/internal/fleet/order"
	"petiole/test/scenario"
)

// firm reports whether the edge must have stored the answer. Otherwise the order was the one in flight.
func (o *offer) firm() bool {
	if o.answered.IsZero() {
		return false
	}
	return o.followed || o.ended.IsZero() || o.ended.Sub(o.answered) > time.Second
}

// acknowledged reports whether the machine has tried to acknowledge the order.
func (o *offer) acknowledged() bool { return !o.answered.IsZero() && !o.refused }

// reported reports whether the hub must get a receipt for the offer.
func (o *offer) reported() bool { return o.firm() && !o.computer.scrapped }

func count[T any](list []T, is func(T) bool) (n int) {
	for _, v := range list {
		if is(v) {
			n++
		}
	}
	return n
}

// trial compares the record of one order with what head office says about it.
type trial struct {
	*job
	w       *world
	row     orders.Row
	now     time.Time
	blocked bool // the check fails with order_blocked
}

// deadline returns the time from which no gateway may offer the order.
func (t trial) deadline() time.Time {
	limits := slices.DeleteFunc([]time.Duration{t.w.within, t.w.officeWithin, t.expiry}, func(d time.Duration) bool { return d == 0 })
	return t.row.Sent.Add(slices.Min(limits))
}

// overdue reports whether head office must think so. It does not know a site's `within`.
func (t trial) overdue() bool {
	if t.w.plant != nil && (t.expiry == 0 || t.expiry > t.w.officeWithin) {
		return !t.now.Before(t.row.Sent.Add(t.w.officeWithin))
	}
	if t.w.plant != nil {
		return !t.now.Before(t.row.Sent.Add(t.expiry))
	}
	return !t.now.Before(t.deadline())
}

// checkOffers checks what the edges have done.
func (t trial) checkOffers() error {
	for i, o := range t.offers {
		switch {
		case o.user != t.addressee || !t.w.pair && o.computer.gateway.name != t.gateway || t.gateway == mistyped:
			return fmt.Errorf("misdelivered: %v", o)
		case !o.at.Before(t.deadline()):
			return fmt.Errorf("late: %v comes after %v", o, t.deadline())
		case slices.ContainsFunc(t.cancellations, o.defies):
			return fmt.Errorf("cancelled: %v comes after a cancellation that named no such edge", o)
		}
		if slices.ContainsFunc(t.cancellations, o.isHiddenBy) {
			return fmt.Errorf("hidden: %v is followed by a cancellation that sees no doubt", o)
		}
		for _, earlier := range t.offers[:i] {
			if err := t.checkRepeat(earlier, o); err != nil {
				return err
			}
		}
	}
	return nil
}

// defies reports whether a cancellation has promised that the offer would not be made.
func (o *offer) defies(c cancellation) bool {
	warned := len(c.Sites) > 0 || slices.Contains(c.Unconfirmed, "hull") || slices.Contains(c.Unconfirmed, o.computer.gateway.name)
	return !c.failed && !warned && o.at.After(c.returned)
}

// isHiddenBy reports whether a cancellation has let the operator believe that the offer has not run.
func (o *offer) isHiddenBy(c cancellation) bool {
	doubts := len(c.Sites)+len(c.Unconfirmed)+len(c.Unvouched) > 0 || c.Ran+c.Offered > 0
	return !c.failed && !doubts && !o.refused
}

// checkRepeat checks a repeat that the hub cannot see. [trial.checkState] has the others.
func (t trial) checkRepeat(first, second *offer) error {
	switch old := first.computer; {
	case !first.firm() || second.at.Before(first.answered):
	case first.connection != second.connection && second.at.Sub(first.answered) < time.Second: // both had it before the receipt
	case old == second.computer:
		return fmt.Errorf("repeated: %v follows the receipt of %v", second, first)
	case old.scrapped && old.gateway == second.computer.gateway && !old.listed[t.row.Number]:
		return fmt.Errorf("repeated: %v follows %v, and `edges replace` has not listed it", second, first)
	}
	return nil
}

// repeats reports whether the hub must, and whether it may, raise delivery_repeats for the order.
func (t trial) repeats() (must, may bool) {
	reported := count(t.offers, func(o *offer) bool { return o.acknowledged() && o.reported() })
	acknowledged := count(t.offers, (*offer).acknowledged)
	must = reported > 1 || reported == 1 && t.surelyCancelled()
	may = acknowledged > 1 || acknowledged == 1 && len(t.cancellations) > 0
	return must, may
}

func (t trial) surelyCancelled() bool {
	return slices.ContainsFunc(t.cancellations, func(c cancellation) bool { return !c.failed })
}

// checkState checks what the hub says, once all receipts have had time to arrive.
func (t trial) checkState() error {
	has := func(is func(*offer) bool) bool { return slices.ContainsFunc(t.offers, is) }
	state := t.row.State
	open := state == order.Waiting || state == order.NotDelivered
	unrouted := t.gateway == mistyped && t.w.plant == nil
	mustFail := t.overdue() || unrouted || has(func(o *offer) bool { return o.refused && o.reported() })
	bySite := t.w.plant != nil && (t.gateway == mistyped || !t.now.Before(t.deadline()))
	givenUp := count(t.offers, func(o *offer) bool { return !o.firm() && !o.ended.IsZero() }) >= 3
	mayFail := mustFail || bySite || givenUp || has(func(o *offer) bool { return o.refused })
	mustFail = mustFail || bySite
	mustRepeat, mayRepeat := t.repeats()
	switch {
	case t.row.Sent.Before(t.began) || !t.acked.IsZero() && t.row.Sent.After(t.acked):
		return errors.New("misdated: it was not sent at that time")
	case state == order.Received && !has((*offer).acknowledged):
		return errors.New("invented: its addressee has not acknowledged it")
	case state != order.Received && has(func(o *offer) bool { return o.acknowledged() && o.reported() }):
		return errors.New("unreceived: its addressee has acknowledged it")
	case state == order.Cancelled && len(t.cancellations) == 0:
		return errors.New("invented: nobody has cancelled it")
	case open && t.surelyCancelled():
		return errors.New("uncancelled: it is still open")
	case open && mustFail && state != order.NotDelivered:
		return errors.New("silent: it is overdue, refused or without a route")
	case state == order.NotDelivered && !mayFail:
		return errors.New("false alarm: it merely waits")
	case t.row.Fails != (state == order.NotDelivered):
		return errors.New("misjudged: exactly the undelivered orders must fail the check")
	case mustRepeat && !isRepeat(t.row), !mayRepeat && isRepeat(t.row):
		return errors.New("miscounted: the hub is wrong about its repeat")
	case state == order.Waiting && t.awaited() && !t.blocked:
		return errors.New("stuck: it has time left, its addressee is connected, and the check does not say so")
	case state != order.Received && !t.row.MayHaveRun && has((*offer).ignoredForLong):
		return errors.New("hidden: it was offered")
	}
	return nil
}

// ignoredForLong reports whether the hub must get a receipt that says that the offer has had no answer.
func (o *offer) ignoredForLong() bool {
	return o.job.ignored && !o.computer.scrapped && (o.ended.IsZero() || o.ended.Sub(o.at) > time.Minute)
}

func isRepeat(r orders.Row) bool {
	return strings.Contains(r.Why, "again") || strings.Contains(r.Why, "although")
}

// awaited reports whether the order has time left, and a connected addressee that has not refused it.
func (t trial) awaited() bool {
	connected := slices.ContainsFunc(t.w.machines, func(m *machine) bool {
		return m.user == t.addressee && m.at != nil && (t.w.pair || m.at.gateway.name == t.gateway)
	})
	return connected && t.gateway != mistyped && t.now.Before(t.deadline())
}

// checkLaw waits until the hub agrees with the record. The links must be sound.
func (w *world) checkLaw() {
	w.T.Helper()
	at := w.office[w.Rand.IntN(len(w.office))]
	began := time.Now()
	for {
		rows := w.list(at, jobText)
		offers, states := w.judge(rows, len(w.failing(w.hubs()[0], health.OrderBlocked)) > 0)
		w.Must("the law is broken", offers)
		if states == nil {
			states = errors.Join(w.checkStream(rows), w.checkAlarms(at, rows))
		}
		if states == nil {
			return
		}
		if time.Since(began) > scenario.Patience+time.Minute {
			w.T.Fatalf("the law is broken: %v\nThe check says:\n%s", states, messages(w.failing(at)))
		}
		time.Sleep(moment)
	}
}

// judge returns a breach by an edge, which is final, and one by the hub, which may still catch up.
func (w *world) judge(rows []orders.Row, blocked bool) (offers, states error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if blocked && !slices.ContainsFunc(w.jobs, func(j *job) bool { return j.unansweredIn(rows) }) {
		states = errors.New("false alarm: no machine holds an open order without an answer")
	}
	for _, j := range w.jobs {
		own := slices.DeleteFunc(slices.Clone(rows), func(r orders.Row) bool { return r.Text != j.text })
		if len(own) == 0 && j.acked.IsZero() && len(j.offers) == 0 {
			continue
		}
		if len(own) != 1 {
			states = fmt.Errorf("unlisted: %s is listed %d times: %+v", j.text, len(own), own)
			continue
		}
		t := trial{j, w, own[0], time.Now(), blocked}
		describe := func(err error) error {
			return fmt.Errorf("%w\nrow: %+v\noffers: %v\ncancellations: %+v", err, t.row, j.offers, j.cancellations)
		}
		if err := t.checkOffers(); err != nil {
			return describe(err), nil
		}
		if err := t.checkState(); err != nil {
			states = describe(err)
		}
	}
	return nil, states
}

// unansweredIn reports whether the order is open, and a connection has it without an answer.
func (j *job) unansweredIn(rows []orders.Row) bool {
	open := func(r orders.Row) bool {
		return r.Text == j.text && r.State != order.Received && r.State != order.Cancelled
	}
	holds := func(o *offer) bool { return o.answered.IsZero() && o.ended.IsZero() }
	return slices.ContainsFunc(rows, open) && slices.ContainsFunc(j.offers, holds)
}

// checkStream checks that head office's stream has as many orders as are open.
func (w *world) checkStream(rows []orders.Row) error {
	open := count(rows, func(r orders.Row) bool { return r.State == order.Waiting || r.State == order.NotDelivered })
	_, st := w.leader(w.office, ordersStream)
	if has := st.State().Msgs; has != uint64(open) {
		return fmt.Errorf("undeleted: the stream has %d orders, and %d are open", has, open)
	}
	return nil
}

// checkAlarms checks that the alarms about orders are those of the listing.
func (w *world) checkAlarms(at *scenario.Machine, rows []orders.Row) error {
	if list := w.failing(at, health.OrdersFailing); len(list) > 0 {
		return fmt.Errorf("false alarm: %s", messages(list))
	}
	fails := func(r orders.Row) bool { return r.Fails }
	repeats := w.checkAlarm(at, health.DeliveryRepeats, rows, isRepeat)
	if w.plant == nil {
		return errors.Join(repeats, w.checkAlarm(at, health.OrderUndelivered, rows, fails))
	}
	below := w.list(w.plant[0], "")
	atSite := w.checkAlarm(w.plant[0], health.OrderUndelivered, below, fails)
	if slices.ContainsFunc(rows, fails) || !slices.ContainsFunc(below, fails) {
		return errors.Join(repeats, atSite, w.checkAlarm(at, health.OrderUndelivered, rows, fails))
	}
	if len(w.failing(at, health.OrderUndelivered)) == 0 {
		return errors.New("silent: the site's alarm does not reach head office")
	}
	return errors.Join(repeats, atSite)
}

// checkAlarm checks that the check fails with a code exactly if a row is a cause, and that it names such a row.
func (w *world) checkAlarm(at *scenario.Machine, code health.Code, rows []orders.Row, isCause func(orders.Row) bool) error {
	text := messages(w.failing(at, code))
	named := func(r orders.Row) bool {
		return isCause(r) && strings.Contains(text, fmt.Sprintf("order %d on %s", r.Number, r.Subject))
	}
	switch causes := count(rows, isCause); {
	case causes == 0 && text != "":
		return fmt.Errorf("false alarm: %s", text)
	case causes > 0 && !slices.ContainsFunc(rows, named):
		return fmt.Errorf("silent: %s names none of its %d orders: %q", code, causes, text)
	}
	return nil
}
