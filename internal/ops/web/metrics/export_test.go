package metrics

// Names lists the metrics of definitions.go.
func Names() (names []string) {
	for _, d := range definitions {
		names = append(names, prefix+d.name)
	}
	return names
}
