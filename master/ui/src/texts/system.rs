//! Texts of a node's OS and disks.

texts! {
    board: "Board", "보드", "主板", "ボード";
    confirm_install: "The node reboots, moves its system and data to this disk, and powers off. Then remove the old disk, and power the node on.", "노드가 재부팅하여 시스템과 데이터를 이 디스크로 옮긴 뒤 전원을 끕니다. 그다음 기존 디스크를 제거하고 전원을 켜세요.", "节点将重启，把系统和数据移到此磁盘，然后关机。之后请移除旧磁盘并开机。", "ノードは再起動してシステムとデータをこのディスクに移し、電源を切ります。その後、元のディスクを取り外して電源を入れてください。";
    confirm_move_data: "The node reboots and moves its data to this disk. Its apps are stopped until that has finished.", "노드가 재부팅하여 데이터를 이 디스크로 옮깁니다. 끝날 때까지 앱이 중지됩니다.", "节点将重启并把数据移到此磁盘。完成前其应用将停止。", "ノードは再起動してデータをこのディスクに移します。完了するまでアプリは停止します。";
    confirm_reboot: "Its apps stop until the node is back. To move them away, drain the node first.", "노드가 돌아올 때까지 앱이 중지됩니다. 앱을 옮기려면 먼저 노드를 드레인하세요.", "节点恢复前其应用将停止。如需迁移应用，请先排空节点。", "ノードが復帰するまでアプリは停止します。移動するには先にノードをドレインしてください。";
    confirm_shut_down: "Its apps stop, and the node stays off until you power it on.", "앱이 중지되며 전원을 켤 때까지 노드가 꺼져 있습니다.", "其应用将停止，节点在您开机前保持关闭。", "アプリは停止し、電源を入れるまでノードは停止したままです。";
    confirm_shut_down_all: "All apps stop. Every node that runs from a node image stays off until you power it on.", "모든 앱이 중지됩니다. 노드 이미지로 실행되는 모든 노드는 전원을 켤 때까지 꺼져 있습니다.", "所有应用都将停止。由节点镜像运行的节点在您开机前保持关闭。", "すべてのアプリが停止します。ノードイメージで動作するノードは、電源を入れるまで停止したままです。";
    confirm_unmount: "The files stay on the disk. Before you unplug it, stop the apps that use it.", "파일은 디스크에 남습니다. 분리하기 전에 이를 사용하는 앱을 중지하세요.", "文件仍保留在磁盘上。拔出前请先停止使用它的应用。", "ファイルはディスクに残ります。取り外す前に、使用しているアプリを停止してください。";
    confirm_update_os(version): "The node is drained and reboots into {version}. If that fails, it returns to its current version. Keep this page open until it reboots.", "노드를 드레인한 뒤 {version}(으)로 재부팅합니다. 실패하면 현재 버전으로 돌아갑니다. 재부팅할 때까지 이 페이지를 열어 두세요.", "节点将被排空并重启到 {version}。如果失败，将恢复到当前版本。重启前请保持此页面打开。", "ノードをドレインして {version} で再起動します。失敗した場合は現在のバージョンに戻ります。再起動するまでこのページを開いたままにしてください。";
    data_disk: "Data", "데이터", "数据", "データ";
    disks: "Disks", "디스크", "磁盘", "ディスク";
    downgrade_warning(version): "This is older than {version}, and may be unable to read the node's data.", "{version}보다 오래된 버전이므로 노드의 데이터를 읽지 못할 수 있습니다.", "此版本低于 {version}，可能无法读取节点的数据。", "{version} より古いため、ノードのデータを読み取れない可能性があります。";
    download_vendor_data: "Download vendor-data", "vendor-data 다운로드", "下载 vendor-data", "vendor-data をダウンロード";
    erase_warning(disk): "Everything on {disk} is erased.", "{disk}의 모든 내용이 지워집니다.", "{disk} 上的所有内容都将被清除。", "{disk} の内容はすべて消去されます。";
    file_systems: "File systems", "파일 시스템", "文件系统", "ファイルシステム";
    format_and_mount: "Format and mount", "포맷 후 마운트", "格式化并挂载", "フォーマットしてマウント";
    install_here: "Install the system here", "여기에 시스템 설치", "将系统安装到此处", "ここにシステムをインストール";
    join_cloud_init_hint: "With Raspberry Pi OS or Ubuntu, copy this file to the boot partition before the first boot. For a cloud VM, use it as user data.", "Raspberry Pi OS나 Ubuntu에서는 첫 부팅 전에 이 파일을 부트 파티션에 복사하세요. 클라우드 VM에서는 사용자 데이터로 사용하세요.", "使用 Raspberry Pi OS 或 Ubuntu 时，请在首次启动前将此文件复制到启动分区。对于云虚拟机，请将其用作用户数据。", "Raspberry Pi OS や Ubuntu では、初回起動の前にこのファイルをブートパーティションにコピーします。クラウド VM ではユーザーデータとして使用します。";
    join_settings_hint: "With a node image, add this line to the top of bramble.toml on the card before the first boot:", "노드 이미지에서는 첫 부팅 전에 카드의 bramble.toml 맨 위에 이 줄을 추가하세요:", "使用节点镜像时，请在首次启动前将此行添加到存储卡上 bramble.toml 的开头：", "ノードイメージでは、初回起動の前にカードの bramble.toml の先頭にこの行を追加します:";
    mount_disk: "Mount", "마운트", "挂载", "マウント";
    mount_hint: "Apps find the disk at /mnt/NAME.", "앱은 /mnt/NAME에서 디스크를 사용합니다.", "应用可通过 /mnt/NAME 访问此磁盘。", "アプリは /mnt/NAME でディスクを利用できます。";
    move_data_here: "Move the data here", "여기로 데이터 이동", "将数据移到此处", "ここにデータを移動";
    no_saved_logs: "No log has been saved.", "저장된 로그가 없습니다.", "没有已保存的日志。", "保存されたログはありません。";
    operating_system: "Operating system", "운영 체제", "操作系统", "オペレーティングシステム";
    os_actions: "Logs and power", "로그 및 전원", "日志和电源", "ログと電源";
    other_slot: "Other slot", "다른 슬롯", "另一个槽位", "もう一方のスロット";
    reboot: "Reboot", "재부팅", "重启", "再起動";
    rebooting_into_update: "The node reboots, and confirms the update once it has rejoined the cluster.", "노드가 재부팅하며 클러스터에 다시 참여하면 업데이트를 확정합니다.", "节点正在重启，重新加入集群后将确认此更新。", "ノードは再起動し、クラスターに再参加すると更新を確定します。";
    release_url: "URL of the release", "릴리스 URL", "发行版的 URL", "リリースの URL";
    release_url_hint: "Leave it empty if you copy the release to the directory bramble on the boot partition.", "릴리스를 부트 파티션의 bramble 디렉터리에 복사한다면 비워 두세요.", "如果将发行版复制到启动分区的 bramble 目录，请留空。", "リリースをブートパーティションの bramble ディレクトリにコピーする場合は空のままにします。";
    saved_logs: "Logs of the last failure and shutdown", "마지막 장애 및 종료 로그", "上次故障和关机的日志", "前回の障害とシャットダウンのログ";
    shut_down: "Shut down", "종료", "关机", "シャットダウン";
    shut_down_all: "Shut down all nodes", "모든 노드 종료", "关闭所有节点", "すべてのノードをシャットダウン";
    slot: "Slot", "슬롯", "槽位", "スロット";
    system_disk: "System", "시스템", "系统", "システム";
    system_log: "System log", "시스템 로그", "系统日志", "システムログ";
    unconfirmed: "Unconfirmed", "미확정", "未确认", "未確定";
    unmount: "Unmount", "마운트 해제", "卸载", "アンマウント";
    update_os: "Update", "업데이트", "更新", "更新";
    uploading: "Uploading", "업로드 중", "正在上传", "アップロード中";
    used_for: "Used for", "용도", "用途", "用途";
    version: "Version", "버전", "版本", "バージョン";
}
