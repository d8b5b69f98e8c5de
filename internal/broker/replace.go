package broker

// Replace atomically replaces the handler registrations in subs with new ones that pass the given
// subjects to h. Unlike [Account.Rehandle] it reuses none of the old registrations, because they
// may have another handler. Each message is handled exactly once.
func (a *Account) Replace(subs []*Subscription, subjects []string, h Handler) ([]*Subscription, error) {
	var term uint64 // use a new term, because rehandle reuses registrations whose term is the same
	for _, sub := range subs {
		term = max(term, sub.term+1)
	}
	return a.rehandle(subs, subjects, "", term, h)
}
