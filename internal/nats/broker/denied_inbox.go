package broker

import (
	"slices"
	"sync/atomic"

	"petiole/internal/base/subject"
)

// maxDeniedSubs bounds a [deniedSubs].
const maxDeniedSubs = 16

// deniedSubs has the subjects of the latest subscriptions that a client's permissions have refused or ended. Libraries
// subscribe to their inbox once, and then go on sending requests whose replies cannot arrive. The zero value is empty.
type deniedSubs struct{ list atomic.Pointer[[]string] }

func (d *deniedSubs) add(subj string) {
	d.update(func(list []string) []string {
		list = append(exceptSubject(list, subj), subj)
		return list[max(len(list)-maxDeniedSubs, 0):]
	})
}

// remove records that a subscription has succeeded.
func (d *deniedSubs) remove(subj string) {
	if d.list.Load() != nil {
		d.update(func(list []string) []string { return exceptSubject(list, subj) })
	}
}

// exceptSubject returns a new list.
func exceptSubject(list []string, subj string) []string {
	return slices.DeleteFunc(slices.Clone(list), func(s string) bool { return s == subj })
}

// update may run beside a reload's.
func (d *deniedSubs) update(edit func([]string) []string) {
	for {
		old := d.list.Load()
		var list []string
		if old != nil {
			list = *old
		}
		if d.list.CompareAndSwap(old, new(edit(list))) {
			return
		}
	}
}

// include reports whether one of the subscriptions would have got a reply.
func (d *deniedSubs) include(reply []byte) bool {
	list := d.list.Load()
	return list != nil && subject.MatchesAny(*list, string(reply))
}

// checkInbox reports a request to [Options.OnInboxDenied] if its client has failed to subscribe to the reply.
func (c *client) checkInbox(reply []byte) {
	if !c.deniedSubs.include(reply) {
		return
	}
	if report := c.srv.set.Load().OnInboxDenied; report != nil {
		report(c.info.Load(), string(reply))
	}
}
