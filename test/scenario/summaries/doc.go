// Package summaries tests exports with a rule on the shipped programs, in simulated time.
//
//	go test ./test/scenario/summaries -cuts 200 -data DIR
//
// DIR has machine_temperature.csv of the Numenta Anomaly Benchmark, and the first three days of UCI's
// Online Retail as retail-2010-12-0[123].csv.
package summaries
