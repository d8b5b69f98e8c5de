package config

import (
	"strings"
	"time"

	"petiole/internal/config/input"
	"petiole/internal/fleet/plan"
)

func rateKey(to *plan.Rate) key {
	return key{names: []string{"rate"}, accepts: `a rate such as "64kbit/s" or "8kB/s"`, set: parsedKey(to, plan.ParseRate)}
}

func monthlyKey(to *plan.Volume) key {
	return key{names: []string{"monthly"}, accepts: `a volume such as "100MB" or "1.5GB"`, set: parsedKey(to, plan.ParseVolume)}
}

func lingerKey(set func(plan.Duration)) key {
	return key{names: []string{"linger"}, accepts: `a duration from "0s" to "1m"`, mayBeVariable: true, set: func(d *decoder, v value, accepts string) {
		var linger plan.Duration
		parsedKey(&linger, plan.ParseLinger)(d, v, accepts)
		set(linger)
	}}
}

func scheduleKey(to *plan.Schedule) key {
	return key{names: []string{"schedule"}, accepts: `local times such as "22:00-06:00"`, set: parsedKey(to, plan.ParseSchedule)}
}

func expectKey(to *plan.Expect) key {
	return key{names: []string{"expect"}, accepts: `a duration such as "1h", or "1h 08:00-20:00"`, set: func(d *decoder, v value, accepts string) {
		if _, isText := v.raw.(string); isText {
			parsedKey(to, plan.ParseExpect)(d, v, accepts)
			d.checkOpen(v, *to)
		} else {
			ownDurationKey(&to.Within, time.Second)(d, v, accepts)
		}
	}}
}

// parsedKey returns a function that parses a value as it is written. The configuration language
// would read 100MB as a binary number.
func parsedKey[T any](to *T, parse func(string) (T, error)) func(*decoder, value, string) {
	return func(d *decoder, v value, accepts string) {
		text, ok := d.text(v)
		if !ok {
			d.wrong(v, accepts)
			return
		}
		var err error
		if *to, err = parse(text); err != nil {
			what, remedy := input.Unseen(text)
			if what == "" {
				what, remedy, _ = strings.Cut(err.Error(), "; ")
			}
			d.fail(v, show(text)+": "+what, "", remedy)
		}
	}
}

func expectEachKey(to *plan.ExpectEach) key {
	set := func(d *decoder, v value, accepts string) {
		parsedKey(to, plan.ParseExpectEach)(d, v, accepts)
		d.checkOpen(v, to.Value().Expect)
	}
	return key{names: []string{"expect_each"}, accepts: `a duration such as "10m", or "10m 06:00-22:00 tokens=1,2"`, set: set}
}

// checkOpen refuses the word "open" in an edge's own file.
func (d *decoder) checkOpen(v value, e plan.Expect) {
	if e.Open && !d.placeholders && !d.planned {
		d.fail(v, `only the hub knows when an edge is open`, "", `move the setting into the fleet file, or write "1h Mon-Sat 08:00-20:00"`)
	}
}
