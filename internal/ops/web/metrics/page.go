package metrics

import (
	"bufio"
	"cmp"
	"fmt"
	"io"
	"maps"
	"slices"
	"strconv"
	"strings"
)

// page is a scrape's metrics by name. It writes Prometheus's text format.
type page map[string]*family

// family is a metric and its series.
type family struct {
	kind, help string
	labels     []string // the labels' names
	order      []int    // indexes of labels, sorted by name
	series     []*series
}

type series struct {
	suffix string   // of the name: _sum and _count in a summary
	labels []string // the labels' values, sorted by the labels' names
	value  float64
}

// declare adds a metric without series. A name that ends in _total is a counter's, any other a gauge's.
func (p page) declare(name, help string, labels ...string) *family {
	f := &family{kind: "gauge", help: help, labels: labels}
	if strings.HasSuffix(name, "_total") {
		f.kind = "counter"
	}
	for _, label := range slices.Sorted(slices.Values(labels)) {
		f.order = append(f.order, slices.Index(labels, label))
	}
	p[name] = f
	return f
}

// add adds a series. The label values are in the order of the declaration.
func (f *family) add(value float64, labels ...string) {
	if len(labels) != len(f.labels) {
		panic(fmt.Sprintf("metrics: the values %q for the labels %q", labels, f.labels))
	}
	s := &series{labels: make([]string, len(labels)), value: value}
	for i, from := range f.order {
		s.labels[i] = strings.ToValidUTF8(labels[from], "\ufffd")
	}
	f.series = append(f.series, s)
}

var escaper = strings.NewReplacer(`\`, `\\`, "\n", `\n`, `"`, `\"`)

// write writes the metrics in the order of their names and labels. Of two equal series it writes
// the first, and names the second in its error.
func (p page) write(to io.Writer) (err error) {
	w := bufio.NewWriter(to)
	for _, name := range slices.Sorted(maps.Keys(p)) {
		f := p[name]
		if len(f.series) == 0 {
			continue
		}
		fmt.Fprintf(w, "# HELP %s %s\n# TYPE %[1]s %[3]s\n", name, f.help, f.kind)
		slices.SortStableFunc(f.series, compareSeries)
		for i, s := range f.series {
			if i > 0 && compareSeries(s, f.series[i-1]) == 0 {
				err = fmt.Errorf("%s has the labels %q twice", name, s.labels)
				continue
			}
			_, _ = w.Write(f.appendSeries(w.AvailableBuffer(), name, s))
		}
	}
	_ = w.Flush() // writes fail only if the scraper has gone
	return err
}

// compareSeries puts a summary's _sum before its _count.
func compareSeries(a, b *series) int {
	return cmp.Or(cmp.Compare(len(a.suffix), len(b.suffix)), slices.Compare(a.labels, b.labels))
}

func (f *family) appendSeries(b []byte, name string, s *series) []byte {
	b = append(b, name+s.suffix...)
	separator := '{'
	for i, value := range s.labels {
		b = fmt.Appendf(b, `%c%s="%s"`, separator, f.labels[f.order[i]], escaper.Replace(value))
		separator = ','
	}
	if len(s.labels) > 0 {
		b = append(b, '}')
	}
	return append(strconv.AppendFloat(append(b, ' '), s.value, 'g', -1, 64), '\n')
}
