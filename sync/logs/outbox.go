package logs

import (
	"maps"
	"slices"
	"time"
)

const (
	maxWaiting = 64 << 10 // bytes of the entries that wait for the hub
	// maxAlike is how many entries with one message may wait. The last stands for all further ones.
	maxAlike = 8
	// A message that recurs waits firstPause, then four times as long each time, up to maxPause. So one
	// flood leaves most of the day's bytes to other messages.
	firstPause = time.Minute
	maxPause   = time.Hour
	day        = 24 * time.Hour
	// firstLines is how many lines of a kind count as news within a day. Further ones are repeats.
	firstLines = 3

	// The hub's reads may save up one part in readShare of the monthly budget, and get as much again in
	// readPeriod. So they take at most a tenth of a month.
	readShare  = 20
	readPeriod = 31 * day
)

// A line is sent only while the last day's bytes stay below its ceiling. So each rank leaves room to the
// higher ones, and repeats leave room to news of any rank.
var (
	newsCeiling   = [...]int{rankWarning: 16 << 10, rankError: 24 << 10, rankFatal: MaxDaily}
	repeatCeiling = [...]int{rankWarning: 8 << 10, rankError: 12 << 10, rankFatal: 16 << 10}
)

// outbox decides which warnings go to the hub, and when. It does no I/O. All of it is saved, so a
// program that restarts in a loop keeps the limits too.
type outbox struct {
	// Waiting is in the order of the log. An entry gets its number when it is first sent, and does not
	// change afterwards.
	Waiting []entry          `json:"waiting"`
	Last    uint64           `json:"last"`    // the highest number given
	Dropped uint64           `json:"dropped"` // lines that had no room; the next number reports them
	Spent   []expense        `json:"spent"`   // the batches of the last day, oldest first
	Pauses  map[string]pause `json:"pauses"`  // by kind
	Hub     Hub              `json:"hub"`     // for which the entries wait
	Read    debt             `json:"read,omitzero"`
	// Lagging is set in a file that later counts may not have reached.
	Lagging bool `json:"lagging,omitempty"`
}

type expense struct {
	Time  time.Time `json:"time"`
	Bytes int       `json:"bytes"`
	Kinds []string  `json:"kinds"` // of each line
}

// debt is what the hub's reads have used of their share at that time.
type debt struct {
	Time  time.Time `json:"time"`
	Bytes float64   `json:"bytes"`
}

type pause struct {
	From   time.Time     `json:"from"`
	Length time.Duration `json:"length"`
}

// add queues an entry. It reports false if it has only taken the place of another.
func (o *outbox) add(e entry) (isNew bool) {
	e.Seq = 0
	before := len(o.Waiting)
	alike, most := 0, maxAlike
	if _, recurs := o.Pauses[e.kind()]; recurs || e.rank() == rankFatal {
		most = 1
	}
	replaced := slices.IndexFunc(o.Waiting, func(w entry) bool {
		if w.Seq != 0 || w.kind() != e.kind() {
			return false
		}
		alike++
		return alike == most || w.Stack == e.Stack && slices.Equal(w.Attrs, e.Attrs)
	})
	if replaced >= 0 {
		e.Repeats += 1 + o.Waiting[replaced].Repeats
		o.Waiting = slices.Delete(o.Waiting, replaced, replaced+1)
	}
	o.Waiting = append(o.Waiting, e)
	o.trim()
	return len(o.Waiting) > before || replaced < 0 && e.rank() > rankWarning
}

// trim drops the oldest entries above maxWaiting, the lowest rank first.
func (o *outbox) trim() {
	size := 0
	for i := range o.Waiting {
		size += o.Waiting[i].size()
	}
	for size > maxWaiting {
		lowest := 0
		for i := range o.Waiting {
			if o.Waiting[i].rank() < o.Waiting[lowest].rank() {
				lowest = i
			}
		}
		size -= o.Waiting[lowest].size()
		o.drop(lowest)
	}
}

func (o *outbox) drop(i int) {
	if e := o.Waiting[i]; e.Seq == 0 { // otherwise the hub has it, or sees the gap
		o.Dropped += 1 + uint64(e.Repeats)
	}
	o.Waiting = slices.Delete(o.Waiting, i, i+1)
}

func (o *outbox) dropAll() {
	for len(o.Waiting) > 0 {
		o.drop(0)
	}
}

// setHub drops what has waited for another hub.
func (o *outbox) setHub(h Hub) {
	if o.Hub.Differs(h) {
		o.dropAll()
		o.Spent, o.Pauses = nil, nil
	}
	if len(h) > 0 {
		o.Hub = h
	}
}

// age forgets what no longer limits anything. It also fixes the times after the clock was set back.
func (o *outbox) age(now time.Time) {
	o.Spent = slices.DeleteFunc(o.Spent, func(x expense) bool { return now.Sub(x.Time) >= day })
	for i := range o.Spent {
		if o.Spent[i].Time.After(now) {
			o.Spent[i].Time = now
		}
	}
	maps.DeleteFunc(o.Pauses, func(_ string, p pause) bool { return p.From.After(now) || now.Sub(p.From) >= p.Length+maxPause })
}

// room returns how many bytes may be sent now, below a daily ceiling. A fatal entry cannot wait for the
// next minute.
func (o *outbox) room(now time.Time, r rank, daily int) int {
	minute := MaxBatch
	for _, x := range o.Spent {
		daily -= x.Bytes
		if now.Sub(x.Time) < time.Minute && r != rankFatal {
			minute -= x.Bytes
		}
	}
	return min(minute, daily)
}

// take returns the next batch, or nil, and charges it. The entries wait until they are confirmed.
func (o *outbox) take(now time.Time, cost func(entry) int) (batch []entry) {
	o.age(now)
	chosen, bytes := o.choose(now, cost)
	if len(chosen) == 0 {
		return nil
	}
	spent := expense{Time: now, Bytes: bytes}
	if o.Pauses == nil {
		o.Pauses = map[string]pause{}
	}
	for _, i := range chosen {
		e := &o.Waiting[i]
		if e.Seq == 0 {
			o.Last++
			e.Seq, e.Missing, o.Dropped = o.Last, o.Dropped, 0
		}
		if p := o.Pauses[e.kind()]; !p.From.Equal(now) {
			o.Pauses[e.kind()] = pause{now, min(max(4*p.Length, firstPause), maxPause)}
		}
		batch, spent.Kinds = append(batch, *e), append(spent.Kinds, e.kind())
	}
	o.Spent = append(o.Spent, spent)
	return batch
}

// choose returns the indexes of the entries that are due and fit. Higher ranks get their room first, and
// within a rank news does.
func (o *outbox) choose(now time.Time, cost func(entry) int) (chosen []int, bytes int) {
	bytes = BatchOverhead
	fill := func(r rank, due []int, ceiling int) {
		room := o.room(now, r, ceiling)
		for _, i := range due {
			n := cost(o.Waiting[i])
			if bytes+n <= room {
				chosen, bytes = append(chosen, i), bytes+n
			} else if r != rankFatal { // a long stack must not hold back a short last error
				return
			}
		}
	}
	for r := rankFatal; r >= rankWarning; r-- {
		news, repeats := o.due(now, r)
		fill(r, news, newsCeiling[r])
		fill(r, repeats, repeatCeiling[r])
	}
	slices.Sort(chosen)
	return chosen, bytes
}

// due returns the indexes of a rank's entries whose pause is over.
func (o *outbox) due(now time.Time, r rank) (news, repeats []int) {
	lines := map[string]int{} // by kind
	for _, x := range o.Spent {
		for _, kind := range x.Kinds {
			lines[kind]++
		}
	}
	for i, e := range o.Waiting {
		if p := o.Pauses[e.kind()]; e.rank() != r || now.Sub(p.From) < p.Length {
			continue
		}
		lines[e.kind()]++
		if lines[e.kind()] <= firstLines {
			news = append(news, i)
		} else {
			repeats = append(repeats, i)
		}
	}
	return news, repeats
}

// chargeRead reports whether a response of n bytes fits the reads' share of a monthly budget, and then
// charges it.
func (o *outbox) chargeRead(now time.Time, n int, monthly float64) bool {
	share := monthly / readShare
	repaid := share * max(now.Sub(o.Read.Time).Seconds(), 0) / readPeriod.Seconds()
	next := debt{now, max(o.Read.Bytes-repaid, 0) + float64(n)}
	if next.Bytes > share {
		return false
	}
	o.Read = next
	return true
}

// confirm removes a batch that the hub has stored.
func (o *outbox) confirm(batch []entry) {
	o.Waiting = slices.DeleteFunc(o.Waiting, func(w entry) bool {
		return slices.ContainsFunc(batch, func(e entry) bool { return e.Seq == w.Seq })
	})
}

func (o *outbox) clone() outbox {
	c := *o
	c.Waiting, c.Spent, c.Pauses = slices.Clone(o.Waiting), slices.Clone(o.Spent), maps.Clone(o.Pauses)
	return c
}
