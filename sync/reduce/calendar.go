package reduce

import (
	"bytes"
	"math"
	"time"

	"petiole/internal/base/decimal"
	"petiole/internal/fleet/rule"
)

const year1991, year2200 = 662_688_000, 7_258_118_400 // Unix seconds

// calendar divides time into the periods of windows.
type calendar struct {
	every  time.Duration
	shifts []time.Duration
	zone   *time.Location

	start, end int64 // the day or shift that was last asked for
}

// longest returns an upper bound of a period's length. One zone moves its clocks by two hours.
func (c *calendar) longest() time.Duration { return c.every / 24 * 26 }

// period returns the bounds of the period that contains t.
func (c *calendar) period(t int64) (start, end int64) {
	at, every := time.Unix(0, t), int64(c.every)
	if c.every != rule.Day {
		wall := t + int64(offset(at, c.zone))
		start = t - (wall%every+every)%every
		return start, start + every
	}
	switch {
	case c.start <= t && t < c.end:
	case c.shifts != nil:
		c.start, c.end = c.shift(at)
	default:
		c.start, c.end = c.day(at)
	}
	return c.start, c.end
}

// midnight returns the local date of at, as UTC.
func (c *calendar) midnight(at time.Time) time.Time {
	return at.Add(offset(at, c.zone)).Truncate(rule.Day)
}

func (c *calendar) day(at time.Time) (start, end int64) {
	midnight := c.midnight(at)
	if next := midnight.Add(rule.Day); !at.Before(resolve(next, c.zone)) {
		midnight = next // the zone's clocks went back across midnight
	}
	return resolve(midnight, c.zone).UnixNano(), resolve(midnight.Add(rule.Day), c.zone).UnixNano()
}

// shift returns the nearest changes of shift around at. It tries those of five days, because a zone
// that moves its clocks can reorder them, or skip a date.
func (c *calendar) shift(at time.Time) (start, end int64) {
	start, end = math.MinInt64, math.MaxInt64
	midnight := c.midnight(at)
	for day := -2 * rule.Day; day <= 2*rule.Day; day += rule.Day {
		for _, begins := range c.shifts {
			if cut := resolve(midnight.Add(day+begins), c.zone); cut.After(at) {
				end = min(end, cut.UnixNano())
			} else {
				start = max(start, cut.UnixNano())
			}
		}
	}
	return start, end
}

func (c *calendar) format(b []byte, t int64) []byte {
	return time.Unix(0, t).In(c.zone).AppendFormat(b, time.RFC3339)
}

func offset(t time.Time, zone *time.Location) time.Duration {
	_, seconds := t.In(zone).Zone()
	return time.Duration(seconds) * time.Second
}

// resolve returns when the zone's clocks show wall, which is given as UTC. A repeated or skipped time
// gets the offset from before the change. time.Date leaves both cases open.
func resolve(wall time.Time, zone *time.Location) time.Time {
	before := offset(wall.Add(-rule.Day), zone)
	if after := offset(wall.Add(-before), zone); after != before && offset(wall.Add(-after), zone) == after {
		return wall.Add(-after)
	}
	return wall.Add(-before)
}

// resolveNear is like resolve, but takes the second instant of a repeated time if that is close to the arrival.
// A backlog from the first one arrives at any time, so it is not enough that the second one is closer.
func resolveNear(wall time.Time, zone *time.Location, arrival int64) time.Time {
	const near = 30 * time.Minute
	first := resolve(wall, zone)
	delay := time.Duration(arrival - first.UnixNano())
	if delay <= near/2 || zone == time.UTC { // no zone repeats less than half an hour
		return first
	}
	after := offset(first.Add(rule.Day), zone)
	second := wall.Add(-after)
	if distance := time.Unix(0, arrival).Sub(second).Abs(); distance <= near && distance < delay && offset(second, zone) == after {
		return second
	}
	return first
}

// ParseTime reads a time between 1970 and 2199: Unix time, or a date such as 2010-12-01 that a time
// and an offset may follow. Without an offset it is in the given zone.
func ParseTime(text []byte, zone *time.Location) (int64, bool) { return ParseTimeNear(text, zone, 0) }

// ParseTimeNear is like [ParseTime]. The arrival decides about a local time that occurs twice, when summer time ends.
func ParseTimeNear(text []byte, zone *time.Location, arrival int64) (int64, bool) {
	if n, ok := decimal.Parse(text); ok {
		return unixTime(n)
	}
	t, ok := isoTime(text, zone, arrival)
	return t.UnixNano(), ok && t.Unix() >= 0 && t.Unix() < year2200
}

// unixTime takes n as seconds, milliseconds, microseconds or nanoseconds, as its size suggests. What
// would lie before 1991 is rather an uptime, a day number, the ticks of .NET or a date such as 20240131.
func unixTime(n decimal.Number) (int64, bool) {
	whole, billionths, ok := n.Split()
	perSecond := uint64(1)
	for whole/perSecond >= 1e11 {
		perSecond *= 1000
	}
	return int64(whole*(1e9/perSecond) + billionths/perSecond), ok && whole/perSecond >= year1991 && whole/perSecond < year2200
}

// The layouts of a time without its offset, and of an offset, by their lengths.
var (
	wallLayouts   = [...]string{10: time.DateOnly, 16: "2006-01-02 15:04", 19: time.DateTime}
	offsetLayouts = [...]string{3: "-07", 5: "-0700", 6: "-07:00"}
)

func isoTime(text []byte, zone *time.Location, arrival int64) (time.Time, bool) {
	const date = len(time.DateOnly)
	var buf [48]byte
	if len(text) < date || len(text) > len(buf) {
		return time.Time{}, false
	}
	var suffix []byte
	if i := bytes.IndexAny(text[date:], "+-ZzU"); i > 0 {
		text, suffix = bytes.TrimSuffix(text[:date+i], []byte(" ")), text[date+i:]
	}
	wall := append(buf[:0], text...)
	if buf[date] == 'T' || buf[date] == 't' {
		buf[date] = ' '
	}
	t, err := time.Parse(wallLayouts[min(len(wall), len(wallLayouts)-1)], string(wall))
	if err != nil {
		return t, false
	}
	switch string(suffix) {
	case "":
		return resolveNear(t, zone, arrival), true
	case "Z", "z", "UTC":
		return t, true
	}
	given, err := time.ParseInLocation(offsetLayouts[min(len(suffix), len(offsetLayouts)-1)], string(suffix), time.UTC)
	return t.Add(-offset(given, given.Location())), err == nil
}
