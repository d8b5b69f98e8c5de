package space

// With MQTT, ordinary streams find the disk full early. The space that they leave is the MQTT margin.
// In it the streams of sessions and retained messages go on, so devices can still connect and hear
// each other while, for example, an export's backlog fills the disk.

const (
	maxMQTTMargin = 32 << 20
	// The margin takes at most 1/mqttMarginPart of the disk.
	mqttMarginPart = 16
)

// KeepMQTTMargin makes ordinary streams leave the MQTT margin free from now on.
func (s *Space) KeepMQTTMargin() {
	s.keepsMargin.Store(true)
	s.o.Retry()
}

// Available returns the free bytes that ordinary streams may use.
func (s *Space) Available() (int64, error) {
	free, err := s.Free()
	if err != nil || !s.keepsMargin.Load() {
		return free, err
	}
	// The disk's size is the most that the store has had for itself. Other programs' files do not
	// count, or the margin could take all of a small remainder. A lost update is made up next time.
	size := max(s.size.Load(), free+s.o.Used())
	s.size.Store(size)
	return max(free-min(size/mqttMarginPart, maxMQTTMargin), 0), nil
}

// Imports and delivered messages leave 1/ReservePart of each storage limit free.
const (
	ReservePart = 5
	maxReserve  = 1 << 30 // on a large disk
)

// Reserve returns 1/part of the store's space, within bounds. That space is its messages and the disk's free bytes.
func (s *Space) Reserve(free, part int64) int64 {
	return min(max((free+s.o.Used())/part, Margin), maxReserve)
}
