package reduce

import "slices"

// readList reads an array that has an object for each tag.
func (t *tagReader) readList(payload []byte) bool {
	const array, name, value, stamp, good = 0, 1, 2, 3, 4 // slots
	l := &t.rule.Layout
	outer, _ := pickerOf(target{l.Array, array}, target{l.Time, stamp}).pick(payload)
	if l.Array == nil {
		outer[array] = payload
	}
	common := t.timeOr(outer[stamp], undated)
	parts := pickerOf(target{l.Name, name}, target{l.Value, value}, target{l.Time, stamp}, target{l.Good, good}, target{t.rule.By, bySlot})
	var p picked
	ok := scanRecords(outer[array], func(name, value []byte) { parts.take(&p, name, value) }, func() {
		if text, ok := t.nameOf(p[name]); ok && !isNull(p[name]) {
			t.hasValue = t.hasValue || p[value] != nil
			if !t.isGood(p[good]) {
				p[value] = nil
			}
			at, first := common, len(t.tags)
			if !isNull(p[stamp]) {
				at = t.timeOr(p[stamp], undated)
			}
			t.add(nil, text, p[value], at)
			t.setBy(first, p[bySlot])
		}
		p = picked{}
	})
	for depth := len(l.Array) - 1; ok && t.rule.By != nil && depth >= 0; depth-- {
		t.setBy(0, descend(descend(payload, l.Array[:depth]), t.rule.By))
	}
	return ok
}

// isGood judges an element's quality, which may be missing.
func (t *tagReader) isGood(quality []byte) bool {
	if listed := t.rule.Layout.GoodValues; listed != nil {
		good := quality == nil || slices.Contains(listed, string(keyOf(quality).text))
		t.hasListedQuality = t.hasListedQuality || good
		return good
	}
	switch string(quality) {
	case "", null, "true":
	case "false":
		return false
	default:
		t.oddQuality = true
	}
	return true
}
