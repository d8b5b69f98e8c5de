package transfer

import "time"

// missingAfter is how long an export may lack the stream that it names. An application may create it at its start.
const missingAfter = 30 * time.Second

// lacksStream reports whether the export has waited too long for the stream that it names.
func (x *exporter) lacksStream(now time.Time) bool {
	excused := x.sender.opts.AwaitsEdges != nil && x.sender.opts.AwaitsEdges()
	x.mu.Lock()
	defer x.mu.Unlock()
	if x.missing.IsZero() {
		return false
	}
	if excused {
		x.missing = now
	}
	return now.Sub(x.missing) >= missingAfter
}

// setMissing records whether the stream that the export names does not exist.
func (x *exporter) setMissing(missing bool) {
	x.mu.Lock()
	defer x.mu.Unlock()
	if !missing {
		x.missing = time.Time{}
	} else if x.missing.IsZero() {
		x.missing = time.Now()
	}
}
