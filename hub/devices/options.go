package devices

import (
	"cmp"

	"petiole/internal/fleet/plan"
)

// This file lists the options that an entry keeps through an edit or a replacement. former is the entry
// that it continues, or zero. An export's prefix and rule are left to the callers, which treat them differently.

func (e *Edit) setExportOptions(x *plan.Export, former plan.Export) {
	former.Prefix, former.Reduce = "", ""
	x.ExportSettings = x.Or(former.ExportSettings)
	override(&x.Origin, e.Origin)
	override((*string)(&x.Keep), e.Keep)
	override((*string)(&x.OnFull), e.OnFull)
	override(&x.Outbox, e.Outbox)
	override(&x.Priority, e.Priority)
	override(&x.Schedule, e.Schedule)
	override(&x.DuplicateWindow, e.DuplicateWindow)
}

// commonOptions returns an export with the options that a and b share. It has the given prefix if theirs differ.
func commonOptions(a, b plan.Export, prefix string) plan.Export {
	shared := a.Common(b.ExportSettings)
	shared.Reduce = ""
	if a.Prefix != b.Prefix {
		shared.Prefix = prefix
	}
	return plan.Export{ExportSettings: shared}
}

func (e *Edit) setLiveOptions(l *plan.Live, former plan.Live) {
	setOption(&l.Priority, e.Priority, former.Priority)
	setOption(&l.NoRetain, e.NoRetain, former.NoRetain)
}

// setImportOptions takes the prefix of the command, or else of the edge.
func (e *Edit) setImportOptions(im *plan.Import, former plan.Import, prefix string) {
	if e.Priority != nil || e.Schedule != nil || e.MaxBytes != nil || e.Protect != nil || e.Deliver != nil { // setting an option must not grant the whole stream
		im.Filter = cmp.Or(im.Filter, former.Filter)
	}
	setOption(&im.Priority, e.Priority, former.Priority)
	setOption(&im.Schedule, e.Schedule, former.Schedule)
	setOption(&im.MaxBytes, e.MaxBytes, former.MaxBytes)
	setOption(&im.Protect, e.Protect, former.Protect)
	setOption(&im.Deliver, e.Deliver, former.Deliver)
	if e.Prefix == nil && former.Deliver {
		prefix = former.Prefix
	}
	im.SetPrefix(prefix)
}

// setOption gives an option the value of its flag. Without a flag, an empty option gets its former value.
func setOption[T comparable](option, flag *T, former T) {
	*option = cmp.Or(*option, former)
	override(option, flag)
}
