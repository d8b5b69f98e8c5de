package report

import (
	"fmt"
	"math/bits"
	"reflect"
	"slices"

	"petiole/internal/fleet"
	"petiole/internal/jetstream/api"
	"petiole/sync/internal/display"
)

// The hub itself knows how far each import has come. So an edge reports only the imports that fail,
// are paused or have lost messages, and what their consumers have got or have pending.

// maxImports bounds the number of imports in a report.
const maxImports = 16

const maxConsumerName = 255

// importReport is what only the edge knows about an import.
type importReport struct {
	Stream   string `json:"stream"`
	Filter   string `json:"filter,omitempty"`
	Pending  uint64 `json:"pending,omitempty"`
	Error    string `json:"error,omitempty"`
	Paused   string `json:"paused,omitempty"`
	Lost     uint64 `json:"lost,omitempty"`
	Removed  bool   `json:"removed,omitempty"`
	Kept     uint64 `json:"kept,omitempty"`
	Withheld uint64 `json:"withheld,omitempty"`
	Repeats  uint64 `json:"repeats,omitempty"`
	Held     bool   `json:"held,omitempty"`
	Emptied  bool   `json:"emptied,omitempty"`

	LostOrders bool               `json:"lost_orders,omitempty"`
	Read       fleet.ReadProgress `json:"read,omitzero"`
}

// stalled reports whether the import fails, is paused or emptied, or has lost or may repeat messages.
func (r *importReport) stalled() bool {
	return r.Error != "" || r.Paused != "" || r.Lost > 0 || r.Repeats > 0 || r.Emptied
}

// reportImports returns the imports that need a report, the stalled ones first.
func reportImports(all []fleet.Import) []importReport {
	var stalled, pending, read []importReport
	for _, im := range all {
		r := importReport{
			im.Stream, im.Filter, im.Pending, bounded(im.Error), im.Paused, im.Lost,
			im.Removed, im.Kept, im.Withheld, im.Repeats, im.Held, im.Emptied, im.LostOrders, im.Read,
		}
		if r.stalled() {
			stalled = append(stalled, r)
		} else if r.Pending > 0 || r.Kept > 0 || r.Withheld > 0 {
			pending = append(pending, r)
		} else if r.Read.Reached() > 0 {
			read = append(read, r)
		}
	}
	list := slices.Concat(stalled, pending, read)
	return list[:min(len(list), maxImports)]
}

// importsChange returns how urgently a change of the imports must be reported. It is urgent that an
// import begins or ceases to stall, or doubles its loss, and where its readers begin. An error's text is not, because it
// may contain a changing number.
func importsChange(was, is []importReport) int {
	news := func(list []importReport) (streams []string) {
		for _, r := range list {
			if r.Read.First > 0 {
				streams = append(streams, fmt.Sprint(r.Stream, " from ", r.Read.First))
			}
			if r.stalled() {
				magnitude := bits.Len64(r.Lost)
				streams = append(streams, fmt.Sprint(r.Stream, r.Paused, r.Error != "", magnitude, r.Removed, r.Repeats, r.Held, r.Emptied))
			}
		}
		slices.Sort(streams) // an import with pending messages moves up in the list
		return streams
	}
	switch {
	case len(was)+len(is) == 0 || reflect.DeepEqual(was, is):
		return unchanged
	case slices.Equal(news(was), news(is)):
		return minor
	}
	return urgent
}

// acceptImports limits the number of imports in a received report, and makes their texts safe to
// show.
func acceptImports(list []importReport) (safe []importReport) {
	for _, r := range list[:min(len(list), maxImports)] {
		r.Stream = display.Readable(r.Stream)
		r.Filter = display.Readable(r.Filter)
		r.Error = display.Readable(r.Error)
		r.Paused = display.Readable(r.Paused)
		r.Read.Floors = slices.DeleteFunc(r.Read.Floors[:min(len(r.Read.Floors), fleet.MaxFloors)], func(f api.Floor) bool {
			return display.Readable(f.Consumer) != f.Consumer || len(f.Consumer) > maxConsumerName
		})
		safe = append(safe, r)
	}
	return safe
}

// addImports merges the imports that the edge has reported into the hub's own data in e.
func addImports(e *fleet.Edge, reported []importReport) {
	for _, r := range reported {
		im := e.Import(r.Stream)
		ended := !e.Online && r.Read.Reached() > 0 // a link that has ended lists no imports, but its last report counts
		if im == nil && !r.stalled() && !ended {   // the import has been removed since the report
			continue
		} else if im == nil {
			e.Imports = append(e.Imports, fleet.Import{Stream: r.Stream, Filter: r.Filter})
			im = &e.Imports[len(e.Imports)-1]
		}
		if r.Removed { // the hub may still list the last feed
			*im = fleet.Import{Stream: r.Stream, Removed: true}
		}
		im.Kept, im.Withheld, im.Repeats, im.Emptied, im.Read = r.Kept, r.Withheld, r.Repeats, r.Emptied, r.Read
		im.Pending, im.Paused, im.Lost, im.LostOrders = r.Pending, r.Paused, r.Lost, r.LostOrders
		if im.Error == "" && r.Error != "" {
			im.Error, im.Held, im.Current = r.Error, r.Held, false
		}
	}
}
