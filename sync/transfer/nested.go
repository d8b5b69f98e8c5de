package transfer

import "petiole/sync/frame"

// isSite reports whether this end is a site. It need not wait for the welcome.
func (s *outbound) isSite() bool { return s.Features()&frame.FeatureSite != 0 }

// Flattened returns the hub's streams that have declined a site's latest request for nested origins.
func (s *Sender) Flattened() (streams []string) {
	for _, x := range s.exports {
		if x.flattened.Load() {
			streams = append(streams, x.conf.To)
		}
	}
	return streams
}
