//! Texts of the scheduled backup, of restores and of lost nodes.

texts! {
    access_key: "S3 access key", "S3 액세스 키", "S3 访问密钥", "S3 アクセスキー";
    awaits_restore_of(item): "{item} waits for its data from a backup", "{item}이(가) 백업 데이터를 기다리고 있습니다", "{item} 正在等待备份中的数据", "{item} はバックアップのデータを待っています";
    backing_up: "Backing up", "백업 중", "正在备份", "バックアップ中";
    confirm_restore_item: "Its apps restart with the data of this backup. The current data is kept.", "앱이 이 백업의 데이터로 다시 시작됩니다. 현재 데이터는 보관됩니다.", "其应用将使用此备份的数据重启。当前数据会被保留。", "アプリはこのバックアップのデータで再起動します。現在のデータは保持されます。";
    confirm_unschedule: "No more backups are taken, and the credentials are deleted. The repository is not changed.", "더 이상 백업하지 않으며 자격 증명이 삭제됩니다. 저장소는 변경되지 않습니다.", "将不再备份，并删除凭据。仓库不会被更改。", "以後バックアップは行われず、認証情報は削除されます。リポジトリは変更されません。";
    copy_live: "Copy while their apps write (can corrupt the copy of a database)", "앱이 쓰는 동안 복사 (데이터베이스 사본이 손상될 수 있음)", "在应用写入时复制（数据库副本可能损坏）", "アプリの書き込み中にコピー（データベースのコピーが壊れることがあります）";
    has_copy: "Has a copy", "사본 있음", "有副本", "コピーあり";
    has_no_copy: "No copy", "사본 없음", "无副本", "コピーなし";
    keep_daily: "Daily backups", "일별 백업 수", "每日备份数", "日次バックアップ数";
    keep_monthly: "Monthly backups", "월별 백업 수", "每月备份数", "月次バックアップ数";
    keep_passphrase_outside: "Use two different values, and keep them outside the cluster with the credentials. No restore is possible without them.", "서로 다른 두 값을 사용하고 자격 증명과 함께 클러스터 밖에 보관하세요. 이 값이 없으면 복원할 수 없습니다.", "请使用两个不同的值，并将其与凭据一起保存在集群之外。没有它们就无法恢复。", "異なる2つの値を使い、認証情報とともにクラスターの外に保管してください。これらがないと復元できません。";
    keep_weekly: "Weekly backups", "주별 백업 수", "每周备份数", "週次バックアップ数";
    known_hosts: "Host keys of the SFTP server (from ssh-keyscan)", "SFTP 서버의 호스트 키 (ssh-keyscan 출력)", "SFTP 服务器的主机密钥（ssh-keyscan 的输出）", "SFTP サーバーのホスト鍵（ssh-keyscan の出力）";
    last_backup: "Last backup", "마지막 백업", "上次备份", "前回のバックアップ";
    no_backups: "No scheduled backups", "예약된 백업 없음", "没有定时备份", "定期バックアップはありません";
    no_backups_hint: "restic can save the state, loaded images and all volumes to S3, SFTP or a disk.", "restic으로 상태, 로드한 이미지, 모든 볼륨을 S3, SFTP 또는 디스크에 저장할 수 있습니다.", "restic 可以将状态、已加载的镜像和所有卷保存到 S3、SFTP 或磁盘。", "restic で、状態、読み込んだイメージ、すべてのボリュームを S3、SFTP、ディスクに保存できます。";
    not_in_backup: "Not included", "포함되지 않음", "未包含", "含まれていません";
    other_repositories: "SFTP, disk and restic image", "SFTP, 디스크, restic 이미지", "SFTP、磁盘和 restic 镜像", "SFTP、ディスク、restic イメージ";
    partial_backup: "Partial", "일부", "不完整", "一部のみ";
    pause_apps: "Stop their apps during the copy", "복사하는 동안 앱 중지", "复制期间停止其应用", "コピー中はアプリを停止";
    plain_volumes: "Volumes without snapshots", "스냅샷이 없는 볼륨", "没有快照的卷", "スナップショットのないボリューム";
    quorum_holds: "The quorum holds", "쿼럼 유지", "保持法定人数", "クォーラムを維持";
    quorum_is_lost: "The quorum is lost", "쿼럼 상실", "失去法定人数", "クォーラムを喪失";
    replace_node: "Replace", "교체", "替换", "置き換え";
    replace_node_hint: "The lost node is removed. Its replicated volumes fail over, and its other data comes from the newest scheduled backup.", "손실된 노드가 제거됩니다. 복제 볼륨은 장애 조치되고, 나머지 데이터는 최신 예약 백업에서 복원됩니다.", "丢失的节点将被移除。其复制卷会故障转移，其余数据从最新的定时备份恢复。", "失われたノードは削除されます。レプリケートされたボリュームはフェイルオーバーし、その他のデータは最新の定期バックアップから復元されます。";
    repository: "Repository", "저장소", "仓库", "リポジトリ";
    repository_hint: "s3:https://HOST/BUCKET, sftp:USER@HOST:PATH, or a directory on a node", "s3:https://HOST/BUCKET, sftp:USER@HOST:PATH 또는 노드의 디렉터리", "s3:https://HOST/BUCKET、sftp:USER@HOST:PATH 或节点上的目录", "s3:https://HOST/BUCKET、sftp:USER@HOST:PATH、またはノード上のディレクトリ";
    repository_password: "Repository password", "저장소 비밀번호", "仓库密码", "リポジトリのパスワード";
    damaged_backup: "Damaged", "손상됨", "已损坏", "破損";
    restore_item: "Restore", "복원", "恢复", "復元";
    schedule_backups: "Schedule backups", "백업 예약", "设置定时备份", "バックアップを予約";
    scheduled_backups: "Scheduled backups", "예약된 백업", "定时备份", "定期バックアップ";
    secret_key: "S3 secret key", "S3 비밀 키", "S3 私有密钥", "S3 シークレットキー";
    show_backups: "Show backups", "백업 보기", "查看备份", "バックアップを表示";
    ssh_key: "Private SSH key", "SSH 개인 키", "SSH 私钥", "SSH 秘密鍵";
    stays_down: "Down", "중단", "停止", "停止";
    successor_node: "New node", "새 노드", "新节点", "新しいノード";
    survives: "Survives", "계속 실행", "继续运行", "稼働を継続";
    volume_reverted(volume): "Volume {volume} went back in time", "볼륨 {volume}이(가) 이전 상태로 되돌아갔습니다", "卷 {volume} 回退到了较早的状态", "ボリューム {volume} が過去の状態に戻りました";
    what_if: "What if", "장애 예측", "故障推演", "障害予測";
    what_if_title: "If a node is lost", "노드를 잃는 경우", "如果节点丢失", "ノードが失われた場合";
}
