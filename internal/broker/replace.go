package broker

// Replace is [Account.Rehandle] for registrations that may have another handler, so it keeps none
// of them. Publishers see the change atomically, and each message is handled exactly once.
func (a *Account) Replace(subs []*Subscription, subjects []string, h Handler) ([]*Subscription, error) {
	var term uint64 // rehandle keeps only registrations of the same term
	for _, sub := range subs {
		term = max(term, sub.term+1)
	}
	return a.rehandle(subs, subjects, "", term, h)
}
