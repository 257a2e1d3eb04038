#if canImport(Glibc)
import Glibc
#elseif canImport(Musl)
import Musl
#endif

/// On btrfs, every sync of a copy-on-write file also rewrites tree blocks, which multiplies the wear of flash memory.
enum CopyOnWrite {
    /// Does what `chattr +C` does, for the files that are created in the directory from now on.
    static func disable(in directory: String) {
        #if os(Linux)
        // FS_IOC_GETFLAGS, FS_IOC_SETFLAGS and FS_NOCOW_FL. Swift cannot import these macros.
        let size = UInt(MemoryLayout<Int>.size) << 16
        let (get, set, noCopy): (UInt, UInt, CInt) = (0x8000_6601 | size, 0x4000_6602 | size, 0x80_0000)
        let descriptor: CInt = open(directory, O_RDONLY | O_DIRECTORY | O_CLOEXEC)
        guard descriptor >= 0 else { return }
        defer { close(descriptor) }
        // The kernel accesses the integer only during each call.
        var flags: CInt = 0
        guard ioctl(descriptor, get, &flags) == 0, flags & noCopy == 0 else { return }
        flags |= noCopy
        // File systems without copy-on-write refuse or ignore the flag.
        _ = ioctl(descriptor, set, &flags)
        #endif
    }
}
