extension UInt64 {
    /// Converts a time to a clock that is ahead by so many milliseconds. 0 means "no time": it stays, and is never a
    /// result.
    package func shifted(by milliseconds: Int64) -> UInt64 {
        let amount = milliseconds.magnitude
        guard milliseconds < 0 else {
            let (sum, isOver) = self.addingReportingOverflow(amount)
            return isOver ? .max : sum
        }
        return self > amount ? self - amount : 1
    }
}
