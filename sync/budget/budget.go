// Package budget counts the bytes of an edge's link, and keeps the link within its rate and its
// monthly volume. The session's window does the limiting; this package tells it the limits.
package budget

import (
	"cmp"
	"context"
	"encoding/binary"
	"encoding/json"
	"log/slog"
	"slices"
	"sync"
	"time"

	"petiole/internal/fleet"
	"petiole/internal/fleet/plan"
	"petiole/internal/jetstream/lifecycle"
	"petiole/sync/export"
	"petiole/sync/priority"
	"petiole/sync/session"
)

const (
	// clockTopic is the topic of an edge's request for the hub's time. An edge's own clock is too
	// often wrong to begin a month.
	clockTopic = "clock"
	// UseTopic is the hub's notice of a count that the edge has forgotten. Its data is a [fleet.Use] in
	// JSON.
	UseTopic   = "budget-use"
	stateKey   = "budget"
	retryPause = time.Minute // after the count could not be saved
)

// Serve registers the hub's end with a session. It answers requests for the time. If the request has data, the
// answer ends with the result of mostUsed, the highest count that the edge has reported.
func Serve(s *session.Session, mostUsed func(context.Context) fleet.Use) {
	s.Register(session.Service{Requests: map[string]session.Responder{clockTopic: func(ctx context.Context, _ string, request []byte) ([]byte, error) {
		var use []byte
		if len(request) > 0 {
			use, _ = json.Marshal(mostUsed(ctx)) // cannot fail: a string and a number
		}
		return append(binary.BigEndian.AppendUint64(nil, uint64(time.Now().UnixMilli())), use...), nil
	}}})
}

// Meter is the edge's end. It outlives connections, and is safe for concurrent use.
type Meter struct {
	store export.StateStore
	log   *slog.Logger
	wake  lifecycle.Signal // wakes run
	stop  context.CancelFunc
	done  chan struct{}

	mu             sync.Mutex
	budget         plan.Budget
	own, urgent    bool // see plan.Settings.OwnMonthly, and Urgent
	month          month
	sent, received int64 // since New
	session        *session.Session
	asked          bool            // the hub's time has been requested on this session
	hubTime, heard time.Time       // the hub's last answer, and when it arrived
	recalled       fleet.Use       // the hub's last notice
	stopped        priority.Set    // by the count alone
	limits         priority.Limits // of the session
	applied        plan.Volume     // the monthly budget that limits come from
}

// New returns a meter that continues the count in store. Close it after the link.
func New(store export.StateStore, log *slog.Logger) *Meter {
	ctx, stop := context.WithCancel(context.Background())
	m := &Meter{store: store, log: cmp.Or(log, slog.New(slog.DiscardHandler)), wake: lifecycle.NewSignal(), stop: stop, done: make(chan struct{})}
	data, err := store.Get(stateKey)
	if err == nil && data != nil {
		var r record
		if err = json.Unmarshal(data, &r); err == nil {
			m.month = month{name: r.Month, used: max(r.Used, 0), base: max(r.Used, 0), saved: r}
		}
	}
	if err != nil {
		m.log.Warn("cannot read how much of the monthly budget is used, so the count starts at 0; compare it with the provider's", "err", err)
	}
	go m.run(ctx)
	return m
}

// Set applies the budget in the edge's link settings.
func (m *Meter) Set(s *plan.Settings) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.budget, m.own = s.Budget, s.OwnMonthly
	m.urgent = slices.ContainsFunc(s.Live, func(l plan.Live) bool { return l.Priority == plan.High }) ||
		slices.ContainsFunc(s.Imports, func(im plan.Import) bool { return im.Priority == plan.High })
	m.apply()
	m.enableWindow()
	m.askTime()
	m.wake.Wake()
}

// Count adds bytes on the wire. The transports call it for each packet, so it never waits for the disk.
func (m *Meter) Count(sent, received int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.sent, m.received = m.sent+int64(sent), m.received+int64(received)
	if m.budget.Monthly == 0 {
		return
	}
	m.month.used += int64(sent + received)
	m.apply()
	if _, due := m.month.next(m.budget.Monthly); due {
		m.wake.Wake()
	}
}

// Attach applies the limits to a new session.
func (m *Meter) Attach(s *session.Session) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.session, m.asked, m.limits = s, false, priority.Limits{}
	m.enableWindow()
	m.apply()
	s.Register(session.Service{Prompt: []string{clockTopic}, Notices: map[string]func([]byte){UseTopic: m.onUse}, Welcomed: func() {
		m.mu.Lock()
		defer m.mu.Unlock()
		m.askTime()
	}})
}

// onUse handles the hub's notice. It ignores one that it cannot read, which may come from a later version.
func (m *Meter) onUse(data []byte) {
	var u fleet.Use
	if json.Unmarshal(data, &u) != nil {
		return
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.recalled = u
	m.wake.Wake()
}

// enableWindow keeps the batches small, so that little is under way when the monthly budget stops
// them. The caller holds mu.
func (m *Meter) enableWindow() {
	if m.session != nil && m.budget.Monthly > 0 {
		m.session.EnableWindow()
	}
}

// apply gives the session what is left of the month, and its limits if they have changed. The caller
// holds mu.
func (m *Meter) apply() {
	monthly := m.budget.Monthly
	stopped := m.month.stopped(monthly, 0)
	if stopped&^m.stopped != 0 {
		m.log.Warn("the monthly budget stops traffic that has no high priority; raise `monthly`, or wait for the next month",
			"used", plan.Volume(m.month.used).String(), "monthly", monthly.String())
	}
	lifted := m.stopped&^stopped != 0
	m.stopped = stopped
	if m.session == nil {
		return
	}
	w := m.session.Window()
	limits := priority.Limits{Rate: int64(m.budget.Rate) / 8, Stopped: stopped, Allowance: allowance(monthly)}
	if reserved := w.SetLeft(int64(monthly) - m.month.used); reserved > 0 {
		limits.Stopped = m.month.stopped(monthly, reserved)
		if !lifted && monthly == m.applied { // the estimate wavers while the message crosses, and the stop must not
			limits.Stopped |= m.limits.Stopped
		}
	}
	m.applied = monthly
	if limits != m.limits {
		m.limits = limits
		w.SetLimits(limits)
	}
}

// askTime requests the hub's time, once on each connection of an edge with a monthly budget. The
// caller holds mu.
func (m *Meter) askTime() {
	s := m.session
	if m.budget.Monthly == 0 || s == nil || !s.IsReady() || m.asked {
		return
	}
	m.asked = true
	var request []byte
	if m.heard.IsZero() { // later the hub's count includes this meter's
		request = []byte{1}
	}
	go func() {
		answer, _ := s.Request(s.Context(), clockTopic, request)
		if s.Context().Err() != nil {
			return
		}
		m.mu.Lock()
		defer m.mu.Unlock()
		m.heard = time.Now()
		m.hubTime = m.heard
		if len(answer) >= 8 { // otherwise the edge's clock has to do
			m.hubTime = time.UnixMilli(int64(binary.BigEndian.Uint64(answer)))
		}
		var most fleet.Use
		if len(answer) > 8 && json.Unmarshal(answer[8:], &most) == nil {
			m.month.enter(m.hubTime.UTC())
			m.month.rebase(most)
			m.apply()
		}
		m.wake.Wake()
	}()
}

// run begins each month and saves the count, until ctx ends.
func (m *Meter) run(ctx context.Context) {
	defer close(m.done)
	for {
		var nextMonth <-chan time.Time
		m.mu.Lock()
		if !m.heard.IsZero() {
			now := m.hubTime.Add(time.Since(m.heard)).UTC()
			m.month.enter(now)
			m.month.recall(m.recalled)
			m.apply()
			nextMonth = time.After(time.Date(now.Year(), now.Month()+1, 1, 0, 0, 0, 0, time.UTC).Sub(now))
		}
		r, due := m.month.next(m.budget.Monthly)
		m.mu.Unlock()
		wake := m.wake
		if due && !m.save(r) {
			wake, nextMonth = nil, time.After(retryPause)
		}
		select {
		case <-ctx.Done():
			return
		case <-wake:
		case <-nextMonth:
		}
	}
}

func (m *Meter) save(r record) bool {
	data, _ := json.Marshal(r) // cannot fail: a string and a number
	if err := m.store.Put(stateKey, data); err != nil {
		m.log.Warn("cannot save how much of the monthly budget is used; a restart would forget the latest traffic", "err", err)
		return false
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.month.saved = r
	return true
}

// Close saves the exact count, if the link has or had a monthly budget.
func (m *Meter) Close() {
	m.stop()
	<-m.done
	m.mu.Lock()
	r, wanted := record{m.month.name, m.month.used}, m.budget.Monthly > 0 || m.month.saved.Used > m.month.used
	m.mu.Unlock()
	if wanted {
		m.save(r)
	}
}

// Urgent reports whether a live entry or an import has high priority.
func (m *Meter) Urgent() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.urgent
}

// Traffic returns the bytes that were sent and received since New.
func (m *Meter) Traffic() (sent, received int64) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.sent, m.received
}

// Fleet describes the budget and its use. It returns nil if the link has no budget.
func (m *Meter) Fleet() *fleet.Budget {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.budget == (plan.Budget{}) {
		return nil
	}
	b := &fleet.Budget{Budget: m.budget, Own: m.own}
	if b.Monthly > 0 {
		b.Used, b.Month = plan.Volume(m.month.used), m.month.name
	}
	return b
}
