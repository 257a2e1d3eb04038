extension UInt64 {
    /// Converts a time to a clock that is ahead by `milliseconds`, without overflowing. A negative shift yields at
    /// least 1, because 0 means "no time". An input of 0 is shifted like any other value.
    package func shifted(by milliseconds: Int64) -> UInt64 {
        let amount = milliseconds.magnitude
        guard milliseconds < 0 else {
            let (sum, isOver) = self.addingReportingOverflow(amount)
            return isOver ? .max : sum
        }
        return self > amount ? self - amount : 1
    }
}
