package consumer

import (
	"math/rand/v2"
	"strconv"
	"strings"
	"time"

	"petiole/internal/jetstream/api"
)

// sampling parses sample_freq, the percentage of acknowledgements that emit a metric.
func sampling(freq string) (int, error) { return strconv.Atoi(strings.TrimSuffix(freq, "%")) }

// sample publishes the latency metric for an acknowledgement at time t, with the configured
// probability.
func (m *Machine) sample(t int64, ref AckRef) {
	p, ok := m.pend[ref.Seq]
	if !ok || m.cfg.SampleFrequency == "" {
		return
	}
	if n, err := sampling(m.cfg.SampleFrequency); err != nil || rand.IntN(100) >= n {
		return
	}
	m.advise(api.AckMetricType, api.AckMetricSubject, api.ConsumerAdvisory{
		ConsumerSeq: ref.ConsumerSeq, StreamSeq: ref.Seq, Deliveries: ref.Deliveries, AckTime: time.Duration(t - p.ts),
	})
}
