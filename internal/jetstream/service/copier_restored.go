package service

import "time"

// A work queue or an interest stream removes what its copy has acknowledged. So a restored copy cannot get
// again what it had copied after its backup. This file reports that loss.

// lossShownFor is how long the status shows such a loss.
const lossShownFor = 24 * time.Hour

// restoreLoss is what a restored copy could not get again.
type restoreLoss struct {
	atMost uint64
	found  time.Time
}

func (l restoreLoss) recent() uint64 {
	if time.Since(l.found) >= lossShownFor {
		return 0
	}
	return l.atMost
}

// justRestored reports whether the stream was restored or recovered, and has not heard from the origin with
// the given key since. The caller holds the lock.
func (c *Copier) justRestored(key string) bool {
	step := c.r.Machine.Copies().Position(key).Step
	inBackup := c.env.RestoredSteps(c.r.Group)
	return step > 0 && (step == inBackup[key] || step == c.r.LatestLineage().Steps[key])
}

// reportSkipped implements [origin.Request.ReportSkipped]. Only the first consumer after a restore counts.
func (d *driver) reportSkipped(n uint64) {
	lost := d.restored && n > 0
	d.restored, d.filling = false, d.filling || d.restored // the gaps that follow are no fault of the origin's limits
	if !lost {
		return
	}
	d.mu.Lock()
	d.loss = restoreLoss{n, time.Now()}
	d.mu.Unlock()
	d.env.Log.Warn("a restored stream has lost what it had copied after its backup, because the origin removes copied messages; publish them again",
		"stream", d.r.ID.String(), "origin", d.source.Name, "at_most", n, "after_sequence", d.pos.Through)
}
