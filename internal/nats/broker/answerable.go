package broker

import (
	"sync"

	"petiole/internal/base/subject"
	"petiole/internal/nats/access/guard"
)

// Answerable reports whether a request with this reply subject may cross between this account and a
// server outside the cluster. It may not if the response would reach an API or a bucket, directly or
// through mappings and imports. The caller must hold no lock of the broker.
func (a *Account) Answerable(reply []byte) bool {
	return a.answerable(guard.Inner(text(reply)), viaPublish, 0, guard.Class.Answerable)
}

// mayAnswerInto reports false if the response on the client's reply subject would be stored in a bucket,
// and the client may not publish there itself.
func (c *client) mayAnswerInto(reply []byte) bool {
	p := c.perms.Load()
	if p == nil || guard.HasPrefix(reply, "_INBOX.") {
		return true
	}
	acc, subj := c.pub.acc, guard.Inner(text(reply))
	return acc.answerable(subj, viaPublish, 0, func(class guard.Class) bool { return !class.HoldsData() }) || p.mayPublish(bytesOf(acc.Mapped(subj)))
}

// answerable follows a message on subj that has entered the account by the given way. It reports
// whether all subjects on that way have a harmless class.
func (a *Account) answerable(subj string, came via, depth int, harmless func(guard.Class) bool) bool {
	class := guard.Classify(subj)
	if class == guard.SystemInbox && a.name == a.srv.set.Load().SystemAccount {
		return true // servers ask each other
	}
	if !harmless(class) {
		return false
	}
	if came == viaPublish || came == viaServiceImport {
		for _, to := range a.set.Load().maps.Destinations(subj) {
			if !harmless(guard.ClassifyReply(to)) || !a.importsAnswerable(guard.Inner(to), came, depth, harmless) {
				return false
			}
		}
	}
	return a.importsAnswerable(subj, came, depth, harmless)
}

var matchResults = sync.Pool{New: func() any { return new(subject.Result[destination]) }}

// importsAnswerable follows a message on subj out of the account.
func (a *Account) importsAnswerable(subj string, came via, depth int, harmless func(guard.Class) bool) bool {
	if depth >= maxDepth { // routing ends here too
		return true
	}
	if to, reply, _ := a.resolveResponse(subj); to != nil {
		return to.answerable(guard.Inner(reply), viaResponse, depth+1, harmless)
	}
	if a.outRoutes.Load() == nil || !subject.ValidPublished(subj) {
		return true
	}
	r := matchResults.Get().(*subject.Result[destination])
	defer matchResults.Put(r)
	a.index.Match(subj, r)
	for _, d := range r.Plain {
		x, ok := d.(*importRoute)
		if ok && came.passes(x) && !x.into.answerable(guard.Inner(x.mapSubject(subj)), x.via(), depth+1, harmless) {
			return false
		}
	}
	return true
}

// via returns the way by which the route's messages enter the other account.
func (x *importRoute) via() via {
	if x.Service {
		return viaServiceImport
	}
	return viaStreamImport
}
