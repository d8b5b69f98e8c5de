package broker

import (
	"sync"

	"petiole/internal/guard"
	"petiole/internal/subject"
)

// Answerable reports whether a request with this reply subject may cross between this account and a
// server outside the cluster. It may not if the response would reach an API or a bucket, directly or
// through mappings and imports. The caller must hold no lock of the broker.
func (a *Account) Answerable(reply []byte) bool {
	return a.answerable(guard.Inner(text(reply)), viaPublish, 0)
}

// answerable follows a message on subj that has entered the account by the given way.
func (a *Account) answerable(subj string, came via, depth int) bool {
	class := guard.Classify(subj)
	if class == guard.SystemInbox && a.name == a.srv.set.Load().SystemAccount {
		return true // servers ask each other
	}
	if !class.Answerable() {
		return false
	}
	if came == viaPublish || came == viaServiceImport {
		for _, to := range a.set.Load().maps.Destinations(subj) {
			if !guard.ClassifyReply(to).Answerable() || !a.importsAnswerable(guard.Inner(to), came, depth) {
				return false
			}
		}
	}
	return a.importsAnswerable(subj, came, depth)
}

var matchResults = sync.Pool{New: func() any { return new(subject.Result[destination]) }}

// importsAnswerable follows a message on subj out of the account.
func (a *Account) importsAnswerable(subj string, came via, depth int) bool {
	if depth >= maxDepth { // routing ends here too
		return true
	}
	if to, reply, _ := a.resolveResponse(subj); to != nil {
		return to.answerable(guard.Inner(reply), viaResponse, depth+1)
	}
	if a.outRoutes.Load() == nil || !subject.ValidPublished(subj) {
		return true
	}
	r := matchResults.Get().(*subject.Result[destination])
	defer matchResults.Put(r)
	a.index.Match(subj, r)
	for _, d := range r.Plain {
		x, ok := d.(*importRoute)
		if ok && came.passes(x) && !x.into.answerable(guard.Inner(x.mapSubject(subj)), x.via(), depth+1) {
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
