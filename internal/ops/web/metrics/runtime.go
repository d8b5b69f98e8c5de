package metrics

import (
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"strconv"
	"time"
)

// addRuntime reports the Go runtime, under the names that dashboards for Go programs expect.
func (p page) addRuntime() {
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	settings := []metrics.Sample{{Name: "/gc/gogc:percent"}, {Name: "/gc/gomemlimit:bytes"}}
	metrics.Read(settings)
	threads, _ := runtime.ThreadCreateProfile(nil)
	for _, v := range []struct {
		name  string
		value uint64
		help  string
	}{
		{"gc_gogc_percent", settings[0].Value.Uint64(), "The collector's target, as GOGC sets it."},
		{"gc_gomemlimit_bytes", settings[1].Value.Uint64(), "The memory limit, as GOMEMLIMIT sets it."},
		{"goroutines", uint64(runtime.NumGoroutine()), "Goroutines that exist."},
		{"sched_gomaxprocs_threads", uint64(runtime.GOMAXPROCS(0)), "Threads that may run Go code at once."},
		{"threads", uint64(threads), "Threads that the runtime has."},
		{"memstats_alloc_bytes", m.Alloc, "Size of the objects on the heap."},
		{"memstats_alloc_bytes_total", m.TotalAlloc, "Size of all objects that were ever on the heap."},
		{"memstats_buck_hash_sys_bytes", m.BuckHashSys, "Memory for profiles."},
		{"memstats_frees_total", m.Frees, "Objects that were freed."},
		{"memstats_gc_sys_bytes", m.GCSys, "Memory for the collector's own data."},
		{"memstats_heap_alloc_bytes", m.HeapAlloc, "Size of the objects on the heap."},
		{"memstats_heap_idle_bytes", m.HeapIdle, "Size of the heap's empty spans."},
		{"memstats_heap_inuse_bytes", m.HeapInuse, "Size of the heap's spans that hold objects."},
		{"memstats_heap_objects", m.HeapObjects, "Objects on the heap."},
		{"memstats_heap_released_bytes", m.HeapReleased, "Heap that was given back to the system."},
		{"memstats_heap_sys_bytes", m.HeapSys, "Address space of the heap."},
		{"memstats_mallocs_total", m.Mallocs, "Objects that were allocated."},
		{"memstats_mcache_inuse_bytes", m.MCacheInuse, "Size of the allocator's caches."},
		{"memstats_mcache_sys_bytes", m.MCacheSys, "Memory for the allocator's caches."},
		{"memstats_mspan_inuse_bytes", m.MSpanInuse, "Size of the spans' descriptors."},
		{"memstats_mspan_sys_bytes", m.MSpanSys, "Memory for the spans' descriptors."},
		{"memstats_next_gc_bytes", m.NextGC, "The heap's goal for the next collection."},
		{"memstats_other_sys_bytes", m.OtherSys, "Memory for the rest of the runtime."},
		{"memstats_stack_inuse_bytes", m.StackInuse, "Size of the goroutines' stacks."},
		{"memstats_stack_sys_bytes", m.StackSys, "Memory for all stacks."},
		{"memstats_sys_bytes", m.Sys, "Address space that the runtime has taken."},
	} {
		p.declare("go_"+v.name, v.help).add(float64(v.value))
	}
	p.declare("go_memstats_last_gc_time_seconds", "Time of the last collection.").add(float64(m.LastGC) / 1e9)
	p.declare("go_info", "The version of Go; always 1.", "version").add(1, runtime.Version())

	gc := debug.GCStats{PauseQuantiles: make([]time.Duration, 5)}
	debug.ReadGCStats(&gc)
	pauses := p.declare("go_gc_duration_seconds", "Pauses for collections.", "quantile")
	pauses.kind = "summary"
	for i, pause := range gc.PauseQuantiles {
		pauses.add(pause.Seconds(), strconv.FormatFloat(float64(i)/4, 'g', -1, 64))
	}
	pauses.series = append(pauses.series, &series{suffix: "_sum", value: gc.PauseTotal.Seconds()}, &series{suffix: "_count", value: float64(gc.NumGC)})
}
