package jetstream

// Unacknowledged returns "STREAM.CONSUMER" for each of the account's consumers on this node that waits
// for acknowledgements.
func (e *Engine) Unacknowledged(account string) (list []string) {
	for _, s := range e.StreamsOf(account) {
		list = s.appendUnacknowledged(list)
	}
	return list
}

func (s *Stream) appendUnacknowledged(list []string) []string {
	s.replica.Lock()
	defer s.replica.Unlock()
	for _, name := range s.replica.Consumers.Listed() {
		m := s.replica.Consumers.Get(name).Machine
		if svc := s.activeLocked(); svc != nil {
			m = svc.Delivery.MachineLocked(name)
		}
		if m.AcceptsAcks() {
			list = append(list, s.Name()+"."+name)
		}
	}
	return list
}
