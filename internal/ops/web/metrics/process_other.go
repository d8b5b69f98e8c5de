//go:build !linux

package metrics

import (
	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
)

// addProcess reports what Prometheus's client knows of this process.
func (p page) addProcess() error {
	registry := prometheus.NewRegistry()
	registry.MustRegister(collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	families, err := registry.Gather()
	for _, f := range families {
		m := f.GetMetric()[0]
		p.declare(f.GetName(), f.GetHelp()).add(m.GetGauge().GetValue() + m.GetCounter().GetValue())
	}
	return err
}
