package metrics_test

import (
	"compress/gzip"
	"io"
	"maps"
	"runtime"
	"slices"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"
	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"

	"petiole/internal/fleet"
)

// Scripts search the text, so it must be what Prometheus's client writes, byte for byte.
func TestTextIsThatOfTheClient(t *testing.T) {
	src := source(t)
	const name = "a \"till\"\n\\{} €"
	report, _ := src.Fleet()
	report.Edges[0].Name = name
	src.Fleet = func() (fleet.Report, bool) { return report, true }
	got := get(t, src, "").Body.String()

	parser := expfmt.NewTextParser(model.LegacyValidation)
	families, err := parser.TextToMetricFamilies(strings.NewReader(got))
	if err != nil {
		t.Fatal(err)
	}
	var want strings.Builder
	found := false
	for _, family := range slices.Sorted(maps.Keys(families)) {
		for _, m := range families[family].GetMetric() {
			var labels []string
			for _, l := range m.GetLabel() {
				labels, found = append(labels, l.GetName()), found || l.GetValue() == name
			}
			if !slices.IsSorted(labels) {
				t.Errorf("%s has the labels %v", family, labels)
			}
		}
		if _, err := expfmt.MetricFamilyToText(&want, families[family]); err != nil {
			t.Fatal(err)
		}
	}
	if got != want.String() || !found {
		t.Errorf("the edge's name is found: %v; got\n%s\nwant\n%s", found, got, &want)
	}
}

func TestRuntimeAndProcessAreThoseOfTheClient(t *testing.T) {
	registry := prometheus.NewRegistry()
	registry.MustRegister(collectors.NewGoCollector(), collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	runtime.GC()
	got := scrape(t, source(t))
	families, err := registry.Gather()
	if err != nil || len(families) < 30 {
		t.Fatal(len(families), err)
	}
	constant := []string{"go_gc_gogc_percent", "go_gc_gomemlimit_bytes", "go_info", "process_max_fds", "process_virtual_memory_max_bytes"}
	for _, want := range families {
		f := got[want.GetName()]
		if f.GetType() != want.GetType() || len(f.GetMetric()) != 1 {
			t.Errorf("got %v, want %v", f, want)
			continue
		}
		a, b := f.GetMetric()[0], want.GetMetric()[0]
		if len(a.GetLabel()) != len(b.GetLabel()) || len(a.GetSummary().GetQuantile()) != len(b.GetSummary().GetQuantile()) ||
			slices.Contains(constant, want.GetName()) && a.GetGauge().GetValue() != b.GetGauge().GetValue() {
			t.Errorf("%s is %v, want %v", want.GetName(), a, b)
		}
	}
}

func TestGzip(t *testing.T) {
	src := source(t)
	for header, want := range map[string]bool{"": false, "zstd": false, "gzip;q=0": false, "gzip": true, "br, gzip; q=0.5": true} {
		w := get(t, src, header)
		var body io.Reader = w.Body
		if zipped := w.Header().Get("Content-Encoding") == "gzip"; zipped != want {
			t.Errorf("%q: gzip is %v", header, zipped)
		} else if zipped {
			var err error
			if body, err = gzip.NewReader(body); err != nil {
				t.Fatal(err)
			}
		}
		if text, err := io.ReadAll(body); err != nil || !strings.Contains(string(text), "\npetiole_healthy 1\n") {
			t.Errorf("%q: %v in %q", header, err, text)
		}
	}
}
