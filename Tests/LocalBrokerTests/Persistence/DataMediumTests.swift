import Testing

@testable import DunlinStorage

struct DataMediumTests {
    private static let disk = "20 1 179:2 / / rw - ext4 /dev/mmcblk0p2 rw"
    private static let overlay = """
        19 1 0:20 / /media/root-rw rw shared:3 - tmpfs tmpfs-root rw
        20 1 0:21 / / rw shared:1 - overlay overlayroot rw,lowerdir=/media/root-ro,upperdir=/media/root-rw/overlay
        """

    @Test(
        "the mount table shows whether the data directory is in memory or on Btrfs",
        arguments: [
            (Self.disk, nil), (Self.overlay, .memory),
            ("20 1 0:21 / / rw - overlay overlay rw,lowerdir=/lower,upperdir=/upper/data,workdir=/upper/work", .memory),
            ("20 1 0:21 / / rw - overlay overlay rw,lowerdir=/l,upperdir=/var/lib/docker/overlay2/1/diff", nil),
            (Self.overlay + "\n21 20 8:1 / /var/lib/dunlin rw - ext4 /dev/sda1 rw", nil),
            (Self.disk + "\n21 20 0:5 / /var/lib/dun rw - tmpfs tmpfs rw", nil),
            (Self.disk + "\n21 20 254:0 / /var/lib rw - ext4 /dev/zram0 rw", .memory),
            (Self.disk + "\n21 20 0:5 / / rw - btrfs /dev/sda1 rw", .btrfs), ("nonsense", nil),
        ] as [(String, DataMedium?)]
    )
    func theMediumFollowsFromTheMounts(table: String, medium: DataMedium?) {
        #expect(DataMedium.of("/var/lib/dunlin", mountTable: table) == medium)
    }
}
