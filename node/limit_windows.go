package node

// openFiles returns the process's limit on open files and connections. Windows has no practical
// limit.
var openFiles = func() int { return 1 << 30 }
