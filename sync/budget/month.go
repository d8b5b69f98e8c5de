package budget

import (
	"time"

	"petiole/internal/fleet"
	"petiole/internal/fleet/plan"
	"petiole/sync/priority"
	"petiole/sync/transport"
)

// blocks is the number of blocks in a monthly budget. The edge saves its count between one and two
// blocks ahead of its traffic. So a crash forgets no traffic, and wastes 0.1 % of the budget at most.
const blocks = 2000

// maxAhead bounds the unused budget that the blocks are cut from. A budget may be lowered again after a crash.
const maxAhead = 1_000_000_000

// record is the saved count.
type record struct {
	Month string `json:"month,omitempty"`
	Used  int64  `json:"used"`
}

// month counts the bytes of one calendar month. It has no clock and does no I/O.
type month struct {
	name  string // such as "2026-12"; empty until the hub's time is known
	used  int64
	base  int64 // the part of used that was read from the store
	saved record
}

// enter restarts the count if the hub's time lies in another month.
func (m *month) enter(now time.Time) {
	name := now.Format(fleet.MonthLayout)
	if m.name != "" && m.name != name {
		m.used, m.base = 0, 0
	}
	m.name = name
}

// recall raises the count to what the hub remembers, if that is of the same month.
func (m *month) recall(u fleet.Use) {
	if u.Month == m.name {
		m.used = max(m.used, int64(u.Used))
	}
}

// rebase replaces the stored count by the hub's, if that is higher than all of this month's count. The store
// is then a backup or new, so the bytes that were counted since it was read come on top.
func (m *month) rebase(u fleet.Use) {
	if u.Month == m.name && int64(u.Used) > m.used {
		m.used, m.base = int64(u.Used)+m.used-m.base, int64(u.Used)
	}
}

// next returns the record to save, and whether that is necessary.
func (m *month) next(monthly plan.Volume) (r record, due bool) {
	var block int64
	if monthly > 0 {
		block = max(min(int64(monthly), maxAhead), m.used) / blocks // high priority may use far more than the budget
	}
	r = record{m.name, m.used + 2*block}
	tooFar := m.saved.Used > r.Used // the budget was lowered or lifted, and a crash would charge the old one's blocks
	return r, tooFar || monthly > 0 && (m.name != m.saved.Month || m.used+block > m.saved.Used)
}

// allowance returns [priority.Limits.Allowance]. The month may end three allowances above the budget,
// which with headers is within 2 % of it or 200 kB, whichever is more.
func allowance(monthly plan.Volume) int64 {
	if monthly == 0 {
		return 0
	}
	return max(int64(monthly)/50, 200_000) * 3 / 10
}

// stopped returns the urgencies that the monthly budget stops, if so many more bytes are reserved.
// A reservation stops others only if it takes the whole rest, because they may be more urgent.
func (m *month) stopped(monthly plan.Volume, reserved int64) (s priority.Set) {
	b := fleet.Budget{Monthly: monthly, Used: plan.Volume(m.used)}
	bulk := b.StopsBulk()
	b.Used += plan.Volume(reserved)
	if bulk || b.StopsLive() {
		s |= priority.SetOf(transport.UrgencyBulk, transport.UrgencyBulkLow)
	}
	if b.StopsLive() {
		s |= priority.SetOf(transport.UrgencyLive)
	}
	return s
}
